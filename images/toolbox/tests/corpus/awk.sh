# Uses of awk.

### ordinal
H=meter-2; N=${H##*-}; echo "unit=$((16 + N))" > bus.ini; cat bus.ini; echo $H | awk -F- '{print $NF}'
### meminfo
printf 'MemTotal:        8029436 kB\nMemFree:  123456 kB\n' > meminfo
awk '/^MemTotal/ { printf "%d\n", $2 / 1024 * 0.75 }' meminfo
awk '$1 == "MemFree:" { print int($2/1024) "M" }' meminfo
### schedule-on-one-line
printf 'at 06:30\nzone UTC\nat 22\n' > r
awk 'BEGIN{ORS=","} $1=="at" {if ($2 ~ ":") {print $2} else {print "~"$2":00"}}' r
### disk-threshold-probe
printf 'Filesystem 1K Used Avail Use%% On\n/dev/a 100 91 9 91%% /data\n' | awk 'NR==2 { sub(/%/, "", $5); exit ($5+0 > 90) }'
### sum-and-average
seq 10 | awk '{ s += $1 } END { print s, s/NR, s/3, s*1e6, 1e-7, 2147483647 + 1, 9007199254740992, -s % 7 }'
### count-by-key
printf 'GET /\nPOST /a\nGET /b\nPUT /c\nDELETE /d\n' | awk '{ n[$1]++ } END { for (k in n) print k, n[k] }'
### order-of-large-array
seq 900 | awk '{ a[$1] } END { for (k in a) printf "%s ", k; print length(a) }' | md5sum
### remove-duplicates
printf 'a\nb\na\nc\nb\n' | awk '!seen[$0]++'
### join-two-files
printf '1 one\n2 two\n' > a; printf '2 x\n3 y\n1 z\n' > b
awk 'NR==FNR { m[$1]=$2; next } $1 in m { print FILENAME, FNR, m[$1], $2 }' a b
### ini-section
printf '[a]\nk=1\n[db]\nhost = pg\nport=5432\n[c]\nport=1\n' | awk -F' *= *' '/^\[/ { s=$0; next } s=="[db]" && $1=="port" { print $2 }'
### range-pattern
printf 'x\n-----BEGIN\na\n-----END\ny\n-----BEGIN\nb\n' | awk '/BEGIN/,/END/'
seq 6 | awk 'NR==2,NR==4 { print NR": "$0 }'
### split-certificates
printf 'BEGIN\na\nBEGIN\nb\n' | awk '/BEGIN/ { n++ } { print > ("cert" n ".pem") }'; head cert*
### assign-fields
echo 'a b  c d' | awk '{ $2 = ""; print; $6 = "f"; print; print NF; NF = 2; print; $0 = "x y z"; print $3, NF }'
echo a:b:c | awk 'BEGIN { FS=":"; OFS="-" } { $1=$1 } 1'
### separators
printf 'a\tb c\t\td\n' | awk -F'\t' '{ print NF, $2 }'
echo 'a1b22c' | awk -F'[0-9]+' '{ print $3 }'
echo 'a|b.c' | awk -F'|' '{ print $2 }' | awk -F. '{ print $2 }'
echo '  a  b ' | awk '{ print NF, $1 }'
echo '{"k": "v"}' | awk -F'"' '{ print $4 }'
echo 'x [y] z' | awk -F'[][]' '{ print $2 }'
### separator-applies-to-next-record
printf 'a:b c\nd:e f\n' | awk '{ FS=":"; print $1 }'
### paragraphs
printf '\n\na 1\nb 2\n\n\nc 3\n' | awk 'BEGIN { RS="" } { print NR, NF, $1, $NF }'
### record-separators
printf 'a,b,c' | awk -v RS=, '{ print NR $0 }'
printf 'a\r\nb\r\n' | awk -v RS='\r\n' '{ print length($0) }'
printf 'a1b22c' | awk -v RS='[0-9]+' '{ print }'
### variables
echo x > f; awk -v a='1\t2' -v n=10.0 'BEGIN { print a, n+1, (n==10) }'; awk '{ print v, $0 }' v=1 f v=2 f
### environment
export PORT=80; LOCAL=1; awk 'BEGIN { print ENVIRON["PORT"] + 1, ("LOCAL" in ENVIRON) }'
### template
export NAME=web PORT=80
echo 'listen ${NAME}:${PORT};' | awk '{ while (match($0, /\$\{[A-Z]+\}/)) { v = substr($0, RSTART+2, RLENGTH-3); $0 = substr($0, 1, RSTART-1) ENVIRON[v] substr($0, RSTART+RLENGTH) } print }'
### arguments
awk 'BEGIN { for (i = 1; i < ARGC; i++) print i, ARGV[i] }' a 'b c'
### printf
awk 'BEGIN { printf "%5s|%-5s|%05d|%.2f|%e|%g|%x|%o|%c%c|%%|%5.2s|%+d\n", "a", "b", 42, 3.14159, 1234.5, 0.00001234, 255, 8, 65, "hi", "abc", 3; printf("%s %s\n", "a", 1.50) }'
### string-functions
awk 'BEGIN { s = "Hello World"; print length(s), substr(s, 7), substr(s, 2, 3), substr(s, 0, 2), substr(s, 20) "|", index(s, "Wor"), index(s, "z"), toupper(s), tolower(s); n = split("a:b:c", p, ":"); print n, p[3]; print split("", p), split("a1b", p, /[0-9]/), p[2] }'
### substitutions
echo 'aa.bb.cc' | awk '{ n = gsub(/\./, "[&]"); print n, $0; sub(/a+/, "\\&"); print; s = "x"; gsub(/y/, "z", s); print s }'
echo '  padded  ' | awk '{ gsub(/^[ \t]+|[ \t]+$/, ""); print "[" $0 "]" }'
echo 'k=v' | awk '{ print gensub(/(.*)=(.*)/, "\\2=\\1", 1), gensub(/[a-z]/, "X", "g") }'
echo 'a/b' | awk '{ gsub("/", "_"); gsub("\\.", "-"); print }'
### comparisons
echo '10 9 abc 1e1' | awk '{ print ($1 > $2), ($1 "" > $2 ""), ($3 > $1), ($1 == $4), (x == 0), (x == ""), ("10" < "9") }'
### float-condition
load=1.75; if awk "BEGIN { exit !($load > 1.5) }"; then echo high; fi
### version-compare
echo 1.12.3 | awk -F. '{ printf("%d%03d%03d\n", $1, $2, $3) }'; echo v1.2.9 | awk -F. -v OFS=. '{ $NF++; print }'
### control-flow
awk 'BEGIN {
  for (i = 0; i < 5; i++) { if (i == 1) continue; else if (i == 3) break; print i }
  while (j < 2) j++
  do { k++ } while (k < 0)
  if (j == 2)
    print "two"
  else
    print "other"
  print j, k, j > 1 ? "y" : "n"
}' ; ls
### functions
awk 'function fib(n) { return n < 2 ? n : fib(n-1) + fib(n-2) }
function fill(a, n,   i) { for (i = 1; i <= n; i++) a[i] = i * i }
BEGIN { fill(sq, 3); print fib(12), sq[3], length(sq), i "." }'
### deep-recursion
awk 'function d(n) { if (n == 0) return 0; return 1 + d(n-1) } BEGIN { print d(150) }'
### arrays
awk 'BEGIN { a[1,2] = 3; a["x"]; if ((1,2) in a) print "in"; for (k in a) n++; delete a["x"]; print n, length(a); delete a; print length(a) }'
### operators
awk 'BEGIN { x = 2; x *= 4; x %= 5; print x, 1 - 1 - 1, 7 / 2, !0, !"a", 1 " " 2 + 3, x++ + ++x, (x && y || x); print and(12, 10), or(1, 2), xor(3, 1), lshift(1, 4), rshift(16, 2), int(-3.7) }'
### getline
printf '1\n2\n3\n' > f
awk 'BEGIN { while ((getline line < "f") > 0) s = s line; close("f"); getline < "f"; print s, $0, (getline x < "none") }'
awk '{ getline n; print $0, n }' f
awk 'BEGIN { "echo a b" | getline; print $2; cmd = "seq 2"; while (cmd | getline v) print "v" v; close(cmd) }'
### pipes-and-system
printf 'b\na\n' | awk '{ print | "sort" } END { close("sort"); print "done" }'
awk 'BEGIN { r = system("echo run"); print r; print "err" > "/dev/stderr"; print "x" >> "log"; print "y" >> "log" }'; cat log
### exit-runs-end
seq 3 | awk '$1 == 2 { exit 3 } { print } END { print "end", $0 }'
### nextfile
seq 3 > a; seq 4 6 > b; awk 'FNR == 2 { nextfile } 1' a b
### program-file
printf '# total\n{ t += $2 }\nEND {\n  print "total:", \\\n    t\n}\n' > p.awk; printf 'a 1\nb 2\n' | awk -f p.awk
### time-functions
awk 'BEGIN { print strftime("%Y-%m-%d %H:%M", 86400), mktime("2024 02 29 12 00 00"), (systime() > 1700000000) }'
### random-range
awk 'BEGIN { srand(); r = int(rand() * 10); print (r >= 0 && r < 10) }'
### errors
awk '{ print ' </dev/null; echo $?; awk 1 none; echo $?; awk 'BEGIN { print 1/0 }'; echo $?; awk 'BEGIN { f(1) }'; echo $?
### length-and-last-fields
printf 'short\na much longer line\n' | awk 'length > 6 { print $(NF-1), $NF; for (i = NF; i > 0; i--) printf "%s%s", $i, (i > 1 ? OFS : ORS) }'
### regex-forms
printf 'a/b\nAB\n12\n\n' | awk '/a\/b/ { print "slash" } $0 ~ /^[[:upper:]]{2}$/ { print "upper" } $0 !~ "[a-zA-Z]" && NF { print "digits" } !NF { print "empty" }'
### hexadecimal-input
echo 0100007F:1F90 | awk -F: '{ print ("0x" $2) + 0, 0x10 }'
### literal-percent-and-backslash
awk 'BEGIN { printf "%d%\n", 50; print "a\.b" }'; echo a.b axb | awk -v re='a\.b' '{ print ($1 ~ re), ($2 ~ re) }'
