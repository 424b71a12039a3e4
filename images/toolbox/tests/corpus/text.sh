# Commands that process text.

### sed-template
printf 'host=@HOST@\nurl=@URL@\n' > c; URL=http://a/b; sed -i -e "s/@HOST@/$HOSTNAME/g" -e "s|@URL@|$URL|" c; cat c
### sed-backup
echo a > f; echo a > g; sed -i.bak 's/a/b/' f g; cat f g f.bak; sed -i s/a/b/ none; echo $?
### sed-uncomment
printf '#port = 1\n  # ssl = off\nx\n' | sed -E 's/^[[:space:]]*#[[:space:]]*(port|ssl) = .*/\1 = on/'
### sed-block
printf '[a]\nk=1\n[b]\nk=2\n[c]\nk=3\n' | sed '/^\[b\]/,/^\[/{s/^k=.*/k=9/;/^\[c/i\
added=1
}'
### sed-append-insert-change
seq 3 | sed -e '1i first' -e '2a\  indented' -e '$c last'; seq 2 | sed '/1/a one\ntwo'; printf x | sed '$a y'
### sed-join-lines
seq 4 | sed ':a;N;$!ba;s/\n/,/g'; seq 5 | sed 'N;s/\n/-/'; seq 3 | sed -n '1!G;h;$p'; printf 'a\na\nb\n' | sed '$!N;/^\(.*\)\n\1$/!P;D'
### sed-addresses
seq 8 > f; sed -n '2,+1p;$p' f; sed '3,$d' f; sed -n '/3/{n;p;q}' f; sed -n '4,2p' f; sed -n '$=' f f; sed '2!d' f; sed -n '\,5,p' f
### sed-flags
echo 'a A a a' | sed 's/a/x/2'; echo 'a A' | sed 's/a/x/gI'; echo abc | sed 's/b*/-/g'; echo a | sed -n 's/a/[&\&]/p'; echo a,b | sed 's/,/\n/'; echo abc | sed 'y/abc/xyz/'; echo foo | sed '/o/s//0/g'
### sed-brackets-and-delimiters
echo /a/b/c | sed 's/[^/]*$//'; echo a/b | sed 's/\//_/'; echo 'a.b*c' | sed 's/[]\/$*.^[]/\\&/g'; printf 'a\tb\n' | sed 's/[ \t]/_/'; echo 'a#b' | sed 's#a\#b#x#'
### sed-files
echo inserted > i; seq 3 | sed -e '2r i' -e '/3/w out'; cat out; printf '# script\ns/1/one/\n2d\n' > s; seq 3 | sed -f s
### sed-branch
echo 1234567 | sed -E ':a;s/([0-9])([0-9]{3})($|,)/\1,\2\3/;ta'; printf 'a\nb\n' | sed 's/a/x/;t;s/$/!/'
### sed-no-final-newline
printf 'a\nb' | sed s/b/c/; echo; printf a > f; sed p f f; echo
### sed-errors
echo a | sed 's/a/b'; echo $?; echo a | sed k; echo $?; sed p none; echo $?; echo a | sed 'b nowhere'; echo $?
### regex-longest-alternative
echo https://x | sed -E 's/http|https/P/'; echo 10.250.1.199 | grep -oE '[0-9]|[0-9]{2}|[0-9]{3}'; echo abcd | awk '{ match($0, /a|ab|abc/); print RLENGTH }'
### regex-basic-syntax
echo 'aa+b' | grep -o 'a\{2\}+'; echo abab | grep -c '^\(ab\)\1$'; echo '*a' | grep '^*a'; echo 'a$b^c' | grep 'a$b^c'; echo 'cat dog' | grep -o '\<d\w*\|c.t\b'; echo 'a{b' | grep 'a{b'
### grep-probe
echo '{"status":"UP"}' > h; grep -q '"status":"UP"' h && echo up; grep -qs x none; echo $?; grep -q UP none h; echo $?; grep -c DOWN h; echo $?
### grep-context
seq 12 > f; grep -A1 -e '^2' -e 9 f; grep -n -B2 5 f; grep -C1 -E '^(3|5)$' f; grep -m1 -A1 1 f
### grep-recursive
mkdir -p d/e; echo key > d/a; echo key2 > d/e/b; echo no > d/c; grep -r key d | sort; grep -rl key . | sort; grep -rhn key2 d; grep -L key d/a d/c; grep -c key d/a d/c
### grep-words-and-lines
printf 'foo\nfoo-bar\nfoobar\n-x\n' > f; grep -w foo f; grep -x foo f; grep -w -e -x f; grep -vi FOO f; grep -Fx -- -x f; grep -H bar - < f
### grep-pattern-file
printf 'a.c\nx\n' > p; printf 'abc\na.c\nz\n' > f; grep -f p f; grep -vFf p f; grep -E '^\s*(#|$)' -vc f; grep '' f | wc -l
### grep-extract
echo 'ip 10.0.0.1 and 10.0.0.22' | grep -oE '([0-9]{1,3}\.){3}[0-9]{1,3}'; echo '"v":"1.2"' | grep -o '"v":"[^"]*' | cut -d'"' -f4
### sort-keys
printf 'b 2 x\na 10 y\nc 2 a\n' > f; sort -k2,2n -k3 f; sort -k2nr f; sort -k2 f; sort -s -k2,2n f; sort -u -k2,2 f | wc -l; sort -k1.1,1.1r f
### sort-versions-and-addresses
printf '1.10.0\n1.9.2\n1.9.10\n' | sort -V; printf '10.0.0.10\n10.0.0.9\n9.1.1.1\n' | sort -t. -k1,1n -k4,4n; printf 'Feb\nJan\n' | sort -M; printf '%s\n' 1.5 -2 x 10 | sort -n
### sort-options
printf 'b\nA\na\nB\n' > f; sort f; sort -f f; sort -r -o f f; cat f; sort -c f; echo $?; sort none; echo $?
### top-talkers
printf 'a\nb\na\nc\na\nb\n' | sort | uniq -c | sort -rn | head -n 2
### uniq-options
printf 'a 1\nA 1\nb 1\nb 1\nc 2\n' > f; uniq -i f; uniq -u f; uniq -d f; uniq -f1 f; uniq -w1 -c f; uniq f out; wc -l out
### cut-forms
echo a:b:c:d | cut -d: -f1,3-; echo a:b | cut -d: -f5; echo plain | cut -s -d: -f1; echo abcdef | cut -c-2,5-; printf 'a\tb\n' | cut -f2
### tr-forms
echo my-app.name | tr 'a-z.-' 'A-Z__'; echo 'a  b' | tr -s ' ' '\n'; echo 'a1!b' | tr -dc '[:alnum:]'; echo; echo 'a b' | tr -c 'a-z\n' _; printf 'a\0b' | tr '\0' '\n'; echo aXb | tr '[A-Z]' '[a-z]'; echo a-b | tr -d -; echo 'a+/b' | tr '+/' '-_'
### head-forms
seq 5 > f; head -n -3 f; head -c 3 f; head -c -8 f; head -2 f; head -n1 f f; head -qn1 f f; head -n 0 f; head -c 1k f | wc -c; head none; echo $?
### tail-forms
seq 20000 > f; tail -n 2 f; tail -n +19999 f; tail -c 6 f; tail -1 f f; tail -n 0 f; tail -n 15000 f | head -n 1; cat f | tail -c 7; seq 3 | tail -c +3; printf 'a\nb' > g; tail -n 1 g; tail -n 9 g
### wc-forms
printf 'a b\nlonger line\n' > f; wc f; wc -l f; wc -l f f; wc -w < f; wc -L f; wc -lc < f
### cat-forms
printf 'a\tb\r\n\n\351\n' > f; cat -A f; cat -n f f | tail -n 2; cat -b f; cat -v f; cat none f > /dev/null; echo $?
### tee-devices
echo a | tee /dev/null f /dev/stderr; echo b | tee -a f > /dev/null; cat f; echo c | tee no/f; echo $?
### small-filters
seq 3 | tac; echo abc | rev; printf 'a\n\nb\n' | nl; seq 3 | paste -sd, -; seq 4 | paste - -; seq 2 > f; paste -d: f f; echo abcdefg | fold -w 3; echo 'aa bb cc dd' | fold -s -w 7
### shuf
seq 5 | shuf | sort; shuf -i 7-7 -n 1; shuf -e a b c -n 2 | wc -l
### seq-forms
seq -w 9 11; seq -s ' ' 0 5 12; seq 3 -1 2; seq 1 0.5 2; seq 0; seq x; echo $?
### printf-forms
printf '%g %g %g %.3g %E\n' 100000 1000000 0.5 1234.5 1.5; printf '\045d %s\n' a; printf '%-*s|\n' 4 a; printf -- '-%s\n' a; printf '%b' 'a\0101\cb'; printf '%#x %#o % d %.3d\n' 255 8 1 5; printf '\x41\n'
### expr-arithmetic
i=$(expr 1 + 2 \* 3); echo $i; expr \( 1 + 2 \) % 2; expr 7 / 2; expr 1 - 1; echo $?; expr 10 \> 9; expr a \< b; expr '' \| x; expr 1 / 0; echo $?; expr a + 1; echo $?; expr 1 +; echo $?
### expr-strings
expr "$HOSTNAME" : '.*-\([0-9]*\)$'; expr abc : 'a.'; expr abc : b; echo $?; expr length abc; expr substr hello 2 3; expr index hello l; expr match abc '\(b\)'; echo $?
### date-formats
date -u -d @1709251199 '+%F %T %j %U %V %G %a %b %e %-d %y %I%p %s %z'; date -d @0 -Iseconds; date -d @0 -I; date -d @0 -R; date -d @0; date -d @1704067200 +%G-W%V-%u
### date-parsing
date -d '2024-02-29 12:30:45' +%s; date -d 2024-03-01 +%s; date -d 202403011230 +%s; date -d 2024.03.01-12:30 +%s; date -D '%d/%b/%Y:%H:%M:%S' -d 05/Mar/2024:01:02:03 +%s; date -d 'Mar 5 01:02:03 2024' +%s; date -d yesterday; echo $?
### date-fixed-zone
TZ=JST-9 date -d @0 '+%H %Z %z'; TZ=UTC+24 date -d @86400 +%F; TZ=JST-9 date -u -d @0 +%H
### env-forms
env -i A=1 B=2 env | sort; env -u HOME sh -c 'echo "[$HOME]"'; env -i A=1 env -0 | tr '\0' ';'; env -Z; echo $?
### timeout-expires
timeout 1 sleep 300; echo $?; timeout 60 echo fast; timeout 60 sh -c 'exit 3'; echo $?; timeout 60 nosuch; echo $?
### timeout-wait-loop
timeout -s KILL 1 sh -c 'until [ -e ready ]; do sleep 0.1; done'; echo $?
### timeout-busy-awk
timeout 1 awk 'BEGIN { while (1) n++ }'; echo $?
### unknown-options-fail
for c in cat cp cut du grep head ln ls mkdir mv rm sed sort stat tail tar touch tr uniq wc xargs base64 gzip; do $c --no-such-option x y > /dev/null 2>&1 < /dev/null || echo "$c failed"; done
### sed-escaped-delimiter
echo a.b | sed 's.\..X.'; echo 'a|b' | sed -E 's|a\|b|X|'; printf '%s\n' 'a\b/c' | sed 's/[\/&]/\\&/g'
### lenient-input
echo a.log | grep -E '*.log'; echo '"aGk="' | base64 -d; printf '1 b\n1 a\n' | sort -nu
