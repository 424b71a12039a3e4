// Logtop writes the most frequent lines of a log to a report.
//
// It exits with 2 for wrong arguments and with 3 if it cannot read the log or write the report.
package main

import (
	"bufio"
	"cmp"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"
)

func main() {
	top := flag.Uint("n", 10, "number of lines in the report")
	every := flag.Duration("every", 0, "repeat at this interval")
	flag.Parse()
	if flag.NArg() != 2 {
		fmt.Fprintln(os.Stderr, "usage: logtop [-n LINES] [-every DURATION] LOG REPORT")
		os.Exit(2)
	}
	for {
		if err := writeReport(flag.Arg(0), flag.Arg(1), *top); err != nil {
			fmt.Fprintln(os.Stderr, "logtop:", err)
			os.Exit(3)
		}
		if *every <= 0 {
			return
		}
		time.Sleep(*every)
	}
}

// writeReport replaces the report atomically, because the program can be stopped at any point.
func writeReport(logPath, reportPath string, top uint) error {
	counts, err := countLines(logPath)
	if err != nil {
		return err
	}
	lines := slices.SortedFunc(maps.Keys(counts), func(a, b string) int {
		return cmp.Or(cmp.Compare(counts[b], counts[a]), cmp.Compare(a, b))
	})
	var report []byte
	for _, line := range lines[:min(top, uint(len(lines)))] {
		report = fmt.Appendf(report, "%d %s\n", counts[line], line)
	}
	if err := os.WriteFile(reportPath+".tmp", report, 0o644); err != nil {
		return err
	}
	if err := os.Rename(reportPath+".tmp", reportPath); err != nil {
		return err
	}
	fmt.Printf("%d distinct lines, wrote %s\n", len(lines), reportPath)
	return nil
}

// countLines returns the number of occurrences of each line in a file.
func countLines(path string) (map[string]int, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	counts := map[string]int{}
	scanner := bufio.NewScanner(file)
	for scanner.Scan() {
		counts[scanner.Text()]++
	}
	return counts, scanner.Err()
}
