// Command programs runs CPU-bound Go programs for `cargo xtask bench compute`. The output is that of ../src/main.rs.
package main

import (
	"bytes"
	"compress/flate"
	"encoding/json"
	"encoding/xml"
	"fmt"
	"go/parser"
	"hash/crc32"
	"math/big"
	"regexp"
	"runtime"
	"sort"
	"strings"
	"time"
)

type reading struct {
	Meter string
	Value uint32
	Tags  []string
}

func readings(count int) []reading {
	all := make([]reading, count)
	state := uint32(1)
	for index := range all {
		state = state*1664525 + 1013904223
		all[index] = reading{fmt.Sprint("meter-", state>>8%500), state >> 8, []string{"site", "phase"}}
	}
	return all
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func roundTripJSON() uint32 {
	var decoded []reading
	must(0, json.Unmarshal(must(json.Marshal(readings(1500))), &decoded))
	return decoded[len(decoded)-1].Value
}

func roundTripXML() uint32 {
	type document struct{ Readings []reading }
	var decoded document
	must(0, xml.Unmarshal(must(xml.Marshal(document{readings(300)})), &decoded))
	return decoded.Readings[len(decoded.Readings)-1].Value
}

func compress() uint32 {
	var packed bytes.Buffer
	writer := must(flate.NewWriter(&packed, flate.DefaultCompression))
	must(fmt.Fprint(writer, readings(2000)))
	must(0, writer.Close())
	return crc32.ChecksumIEEE(packed.Bytes())
}

func factorial() uint32 {
	return crc32.ChecksumIEEE([]byte(new(big.Int).MulRange(1, 6000).String()))
}

func match() uint32 {
	pattern := regexp.MustCompile(`(\w+)-(\d*7) (\d+)`)
	return uint32(len(pattern.FindAllStringSubmatch(fmt.Sprint(readings(1000)), -1)))
}

func parse() uint32 {
	source := "f(" + strings.Repeat("g(a[i+1].b*2, func(x int) bool { return x < y && !z }), ", 800) + ")"
	return uint32(must(parser.ParseExpr(source)).End())
}

func group() uint32 {
	all := readings(6000)
	sort.SliceStable(all, func(a, b int) bool { return all[a].Value < all[b].Value })
	totals := map[string]uint32{}
	for _, one := range all {
		totals[one.Meter] = totals[one.Meter]*31 + one.Value
	}
	return totals["meter-7"]
}

func report(name string, program func() uint32) {
	checksum, fastest := uint32(0), time.Hour
	for range 3 {
		runtime.GC()
		started := time.Now()
		checksum = program()
		fastest = min(fastest, time.Since(started))
	}
	fmt.Println(name, checksum, fastest.Nanoseconds())
}

func main() {
	report("go-json", roundTripJSON)
	report("go-flate", compress)
	report("go-big", factorial)
	report("go-parser", parse)
	report("go-xml", roundTripXML)
	report("go-regexp", match)
	report("go-sort", group)
}
