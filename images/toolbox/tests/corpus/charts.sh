### spool-ownership
mkdir -p spool/inlet spool/a+b spool/.lock; touch spool/inlet/f spool/.cursor; me=$(id -u)
find spool -maxdepth 1 -mindepth 1 -not -name "a+b" -not -name ".l*" | sort | xargs -t -r chown -R "$me" 2>&1 | sed 's/-R [0-9]*/-R N/'
chown "$me:$(id -g)" spool && chmod -Rc u+r spool && chown -Rv "$me" spool > /dev/null && echo done
### modem-status
status() { printf 'bearer:lte\r\naddress:10.64.3.9\r\nOK\r\n'; }
status | awk -F: '/^address/ { gsub(/\r/, ""); print $2 }' | grep -E '^[0-9]{1,3}(\.[0-9]{1,3}){3}$' > /dev/null &&
  echo "online by $(status | sed 's/\r//' | grep bearer | sed 's/.*://')."
apn=$(echo 'm2m/r&d\w*' | sed -e 's/[\/&]/\\&/g'); echo 'dial <apn> now' | sed "s/<apn>/${apn}/"
### csv-header
printf '06:00,412\n14:00,388\n' > shifts.csv
sed -i "1s/^/# meter $((${HOSTNAME##*-} + 1)), digest $(sha1sum < shifts.csv | head -c 40)\\n/" shifts.csv
sed -i "2s/^/start,energy \\n/" shifts.csv
cat shifts.csv
### meter-endpoints
for unit in $(seq 1 $((6 / 2))); do urls="${urls}${urls:+;}m${unit}=tcp://meter-${unit}.hall:502"; done; echo ${urls}
echo "$urls" | tr ';' '\n' | awk -F= '{ print $2 }' | awk -F'[/:]' '{ print $4 }' | paste -sd' '
printf 'm1:flow[l/s]\nm2:heat[kWh]\n' | grep "^m${HOSTNAME##*[^0-9]}" | cut -d'[' -f1 | cut -d':' -f2
### elasticsearch-health
body='{"cluster_name":"es","status":"yellow","number_of_nodes":3,"active_shards_percent_as_number":87.5}'
echo "$body" | grep -o '"status":"[^"]*"' | cut -d'"' -f4
echo "$body" | sed -n 's/.*"number_of_nodes":\([0-9]\+\).*/\1/p'
echo "$body" | tr -d '{}"' | tr , '\n' | awk -F: '$1 ~ /percent/ { exit !($2 >= 90) }' || echo degraded
### meter-keys
mkdir -p keys/gas/..data keys/heat; echo 00ff > keys/gas/..data/7731; ln -s ..data/7731 keys/gas/7731; echo a1 > keys/heat/204
for path in keys/*/*; do echo "meter $(basename $path) has $(wc -c < "$path") bytes in $path"; done
[ ! -z ${FALLBACK+set} ] || echo no fallback
### rabbitmq-cookie
mkdir -p mnesia; umask 077; echo -n "c2VjcmV0Y29va2ll" | base64 -d > mnesia/.erlang.cookie
{ echo '['; echo 'rabbitmq_management rabbitmq_peer_discovery_k8s' | xargs -n1 | sed '$!s/$/,/'; echo '].'; } | tr -d '\n'; echo
wc -c mnesia/.erlang.cookie; ls -A mnesia; rm -fv mnesia/*.pid mnesia/.erlang.cookie
### postgres-conf
printf "#listen_addresses = 'localhost'\t# what\nmax_connections = 100\n#wal_level = replica\n" > pg.conf
set_conf() { grep -qE "^#*\s*$1" pg.conf && sed -ri "s|^#*\s*($1)\s*=\s*\S+.*|\1 = '$2'|" pg.conf || echo "$1 = '$2'" >> pg.conf; }
set_conf listen_addresses '*'; set_conf wal_level logical; set_conf hot_standby on; cat pg.conf
grep -v '^\s*\(#\|$\)' pg.conf | wc -l
### pgbouncer-userlist
printf '"%s" "md5%s"\n' app "$(printf '%s%s' secret app | md5sum | cut -f 1 -d ' ')"
url='postgres://app:p%40ss@db.local:5432/main?sslmode=require'
echo "$url" | sed -E 's#^([a-z]+)://([^:]+):([^@]+)@([^:/]+):?([0-9]*)/([^?]+).*#\1 \2 \3 \4 \5 \6#'
printf '%b\n' "$(echo p%40ss | sed 's/%/\\x/g')"
### display-template
echo '<line> of <node>, <shift>' > template; cp template screen; line=bottling;
sed -Ei "s|<line>|${line?}|g; s|<(node)+>|${HOSTNAME?}|g" screen;
[ -n "${shift}" ] && echo "${shift?}" >> screen;
cat screen
### consul-leader
echo '"10.0.0.4:8300"' | grep -E '".+"'; echo '""' 2>/dev/null | grep -E '".+"' || echo none
printf 'Node Address Status\nc-0 10.0.0.4:8301 alive\nc-1 10.0.0.5:8301 failed\n' | tail -n +2 | awk '$3 != "alive" { n++ } END { print n + 0 }'
### channel-table
set -e
row() { channel=$1; unit=${2:-raw}; shift; printf '%-10s|%6s|%d\n' "$channel" "$unit" $#; }
echo 'flow:l/s, door ;level:cm' | tr ',;' '\n\n' | while IFS=': ' read -r name unit; do row $name $unit; done
printf '4\n20' > range; head -1 range; tail -n1 range; [ $(cat range | wc -l) -ne 2 ] && echo " has no final newline"
### poll-intervals
mkdir -p maps/hall
printf '"every": "${PERIOD}",\n"every": "1s", "note": "-- fixed --",\n' \
  | sed '/"-- .*"/! s/: ".*",/: "15m",/g' > "maps/hall/inlet.json"
find maps -type f -name '*.json' -exec basename {} .json \; ; cat maps/hall/*
### factory-profiles
mkdir factory site; for m in gas heat; do echo default > factory/$m.map; done; echo tuned > site/gas.map
yes n | cp -i factory/* site/ 2> /dev/null; cat site/*
printf 'heat:204\n\n# spare\ngas:7731\n' | grep -v -e '^#' -e '^$' | sort -t: -k1,1 -u | xargs echo --meters
### sensor-summary
printf 'probe 28:ff:04\nrelay 1\nprobe 7\n' | awk '$1=="probe" {if ($2 ~ ":") {print "rom<"$2">"} else {print "pin"$2}} BEGIN{ORS=";"}'; echo
export LIMIT_LOW=4 LIMIT_HIGH=20
awk "END { for (key in ENVIRON) print ( key ~ /^LIMIT_/ ) ? ENVIRON[key] : \"\" }" < /dev/null | sort > limits
printf '${%s}' $(cat limits); echo
### commissioning-steps
mkdir steps; echo 'export gain=3' > steps/2.vars; echo 'echo "gain $gain"' > steps/10.run; touch steps/11.note; exec 3>&1
find steps/ -maxdepth 1 -mindepth 1 -name '*.run' -print -quit | read first || exit 4
find steps/ -follow -type f -print | sort -V | while read -r step; do
  case "$step" in *.run) sh "$step";; *.vars) . "./$step";; *) echo >&3 "manual: $step";; esac
done
### cgroup-cpu-count
echo '150000 100000' > cpu.max; echo '0-3,8,10-11' > cpuset
read quota period < cpu.max; echo $(( (quota + period - 1) / period ))
n=0; for t in $(tr ',' ' ' < cpuset); do case $t in *-*) n=$((n + $(seq $(echo $t | tr '-' ' ') | wc -l)));; *) n=$((n+1));; esac; done; echo $n
echo 2147483648 | awk '{ printf "-Xmx%dm %.1fG %s\n", $1 * 0.75 / 1024 / 1024, $1 / 1073741824, $1 * 4 }'
### frontend-runtime-env
export APP_URL='https://a/b?c=1&d=2' APP_NAME='It is "x"'
{ echo 'window.env = {'; env | grep '^APP_' | sort | sed -e 's/"/\\"/g' -e 's/^\([^=]*\)=\(.*\)$/  \1: "\2",/'; echo '};'; } | tee env.js
mkdir html; echo '<head></head> __URL__' > html/index.html
grep -rl __URL__ html | xargs sed -i -e 's#__URL__#/api#g' -e '/<head>/r env.js'; wc -l < html/index.html
### ca-bundle
mkdir certs; printf -- '-----BEGIN CERTIFICATE-----\nAAA\n-----END CERTIFICATE-----' > certs/a.crt; cp certs/a.crt certs/b.pem
for f in certs/*.crt certs/*.pem certs/*.cer; do [ -e "$f" ] || continue; sed -e '$a\' "$f"; done > bundle
grep -c -- '-BEGIN' bundle; awk 'NF {sub(/\r/, ""); printf "%s\\n",$0;}' certs/a.crt; echo; awk 1 certs/* | wc -l
### config-reloader
mkdir conf; echo a > conf/x; sum() { find conf -type f -exec md5sum {} + | sort -k 2 | md5sum | cut -c1-8; }
old=$(sum); (sleep 0.05; echo b > conf/y; ) &
while [ "$(sum)" = "$old" ]; do sleep 0.02; done; wait; echo "reload $old $(sum)"
### reading-retention
mkdir -p days/old/hall days/billing; touch -d '2020-01-01 00:00' days/old/hall/a.csv days/billing/b.csv; touch days/old/c.csv
find days -name billing -type d -prune -o -name '*.csv' -type f -mtime +90 -print0 | xargs -0 rm -f
find days -depth -mindepth 1 -type d -exec rmdir {} \; 2> /dev/null || true; find days | sort
echo $(( 900 - 1700000123 % 900 ))
### readings-since-upload
aged() { minutes=$1; shift; touch -d "@$(( $(date +%s) - minutes * 60 ))" "$@"; }
mkdir -p queue/inlet; aged 40 queue/inlet queue; aged 70 boot; aged 10 upload
for mark in boot upload; do
  first=$(find queue -newer $mark -type d -print -quit); [ -n "$first" ] && echo "$first changed since $mark"
done
[ -z "$first" ] && exit 1
### cni-install
mkdir -p bin host/bin host/net.d; echo elf > bin/plugin; echo '{"name": "__NAME__", "mtu": __MTU__}' > t.json
cp -f bin/plugin host/bin/.plugin.new && mv -f host/bin/.plugin.new host/bin/plugin
sed -i s/__NAME__/"${NODE:-$HOSTNAME}"/g t.json; sed -i "s~__MTU__~${MTU:-1500}~g" t.json; mv t.json host/net.d/10-x.conflist
find host/net.d -maxdepth 1 -type f \( -name '*.conf' -o -name '*.conflist' \) -not -name '*.bak' -exec mv {} {}.bak \;
ls -R host; cat host/net.d/*
### service-account-claims
token='eyJhbGciOiJSUzI1NiJ9.eyJleHAiOjE3MDAwMDAwMDAsInN1YiI6InN5c3RlbTpzYTpkZWZhdWx0In0.c2ln'
p=$(echo $token | cut -d. -f2 | tr '_-' '/+'); while [ $((${#p} % 4)) -ne 0 ]; do p="$p="; done
exp=$(echo "$p" | base64 -d | sed 's/.*"exp":\([0-9]*\).*/\1/'); date -u -d "@$exp" '+%Y-%m-%dT%H:%M:%SZ'
### backup-with-manifest
set -eu; mkdir -p data/sub out; seq 2000 > data/a; echo b > data/sub/b; name="backup-$(date -u -d @86400 +%Y%m%d_%H%M%S)"
tar -cf - -C data . | gzip -9 > "out/$name.tar.gz.part"; mv "out/$name.tar.gz.part" "out/$name.tar.gz"
(cd out && sha256sum *.gz > SUMS && sha256sum -c SUMS); mkdir r; gunzip < out/$name.tar.gz | (cd r && tar xpf -); diff -r data r && echo same
### migrations-in-order
mkdir m; for v in 1 2 10; do echo "-- $v" > "m/V${v}__step.sql"; done; echo 1 > applied
ls m | sed 's/^V\([0-9]*\)__.*/\1 &/' | sort -n | while read n f; do grep -qxF "$n" applied && continue; cat "m/$f"; echo $n >> applied; done
tr '\n' , < applied | sed 's/,$/\n/'
### listening-port-from-proc
cat > tcp <<E
  sl  local_address rem_address   st
   0: 00000000:1F90 00000000:0000 0A
   1: 0100007F:1F90 0100007F:D2F0 01
E
grep -qi ":$(printf '%04x' 8080) 0\{8\}:0000 0A" tcp && echo listening
awk 'NR > 1 && $4 == "01" { split($3, a, ":"); print a[2] }' tcp | while read h; do echo $((0x$h)) $((16#$h)); done
### metrics-drain
printf '# HELP c\nenvoy_cx_active{l="a"} 2\nenvoy_cx_active{l="admin"} 1\nup 1.5e+03\n' > metrics
grep cx_active metrics | grep -v admin | awk '{ s += $NF } END { print s }' | xargs -I{} test {} -gt 0 && echo busy
printf '%.0f\n' "$(awk '/^up / { print $2 }' metrics)"
### hosts-entry
printf '127.0.0.1\tlocalhost\n10.0.0.9\tstore-2.store.ns.svc.cluster.local\tstore-2\n' > hosts
fqdn=$(grep -w "$HOSTNAME" hosts | awk '{print $2}'); echo "${fqdn#*.}" "$(echo $fqdn | cut -d. -f3)" "$(echo $fqdn | rev | cut -d. -f1-2 | rev)"
echo "$(sed "/$HOSTNAME/s/\$/ alias/" hosts)" > hosts; cat hosts; expr "$HOSTNAME" : '.*-\([0-9]*\)$' + 1
### yaml-patch
printf 'server:\n  port: 80\n  tls: false\nlog:\n  port: 1\n' > c.yaml
sed -i '/^server:/,/^[a-z]/{/port:/s/: .*/: 8080/}' c.yaml; sed -i '/^log:/a\  level: debug' c.yaml
sed -i -e '/tls:/{s/false/true/;a\' -e '  cert: /tls/crt' -e '}' c.yaml; cat c.yaml; grep -A2 '^log' c.yaml | tail -1 | tr -s ' ' | cut -d' ' -f3
### serial-arguments
set -- -e rs485:17 --baud=9600 -- echo polling now
while [ $# -gt 0 ]; do word=$1; shift 1; case "$word" in
  --) break;; --baud=*) baud="${word#*=}";; -e | --even) parity=E;;
  *:* ) unit=${word#*:}; bus=$(printf "%s\n" "$word"| cut -d : -f 1);; esac; done
[ "$unit" = "" -o "$bus" = "" ] && exit 64; if ! [ "$baud" -ge 300 ] 2>/dev/null; then exit 65; fi
exec "$@" $bus $unit "$baud,8${parity}1"
### mosquitto-passwords
printf 'alice:pw1\r\nbob:p:w2\r\n' > users; dos2unix users
while IFS=: read -r u p || [ -n "$u" ]; do printf 'user %s\ntopic readwrite %s/#\n' "$u" "$(echo $u | tr '[:lower:]' '[:upper:]')"; echo ${#p}; done < users
cut -d: -f2- users | cat -A
### daylight-saving
export TZ='CET-1CEST,M3.5.0,M10.5.0/3'
for t in 1711846799 1711846800 1729990799 1729990800; do date -d @$t '+%F %T %Z %z'; done
date -d '2024-07-01 12:00' +%s; date -d '2024-01-01 12:00' +%s; date -R -d @1720000000
TZ='AEST-10AEDT,M10.1.0,M4.1.0/3' date -d @1704067200; TZ='<+0330>-3:30' date -d @0; TZ=AAA5BBB date -d @1720000000
TZ='AAA3BBB1,J60/-1,300/26:30' date -d @1709260000; TZ='AAA3BBB1,J60/-1,300/26:30' date -d @1709250000
### platform-report
uname -p; uname -i; printf 'a\nb\n' | grep -I a; echo x > f; gzip -q f; gunzip -q f.gz; cat f
### two-followed-logs-with-awk
echo a > one; echo b > two; : > out1; : > out2
timeout 20 tail -f one | awk '{ print "1" $0; fflush() }' | awk '{ print $0 "!"; fflush(); if (/end/) exit }' > out1 &
timeout 20 tail -f two | awk '{ print "2" $0; fflush(); if (/end/) exit }' > out2 &
until [ -s out1 ] && [ -s out2 ]; do sleep 0.02; done; cat out1 out2; echo end | tee -a one two
until grep -q end out1 && grep -q end out2; do sleep 0.02; done; exit 0
### large-file-through-pipes
seq 40000 > f; cat f f | awk '{ print $1 * 2 }' | awk 'NR % 2' | sha256sum; cat f | gzip | zcat | tail -1
cat f missing f | wc -l; cat f | head -1; cat f | awk 'NR == 30000 { getline; print }'; cat f | awk -v RS='00\n' 'END { print NR }'
### endless-sed-loop
echo a > f; timeout 1 sed ':a;ba' f; echo $?
### padded-archive
mkdir d; echo 1 > d/f; tar czf a.tgz d; head -c 20000 /dev/zero >> a.tgz; tar tzf a.tgz; echo $?
{ echo a | gzip; echo b | gzip; head -c 4 /dev/zero; } | zcat; echo $?
### percent-sign-in-date
date -d @0 '+%H: 50% done'
