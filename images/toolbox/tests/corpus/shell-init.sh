# Scripts of init containers.

### ordinal-from-hostname
slot=${HOSTNAME##*-}
echo "[radio]" > radio.ini
echo "khz=$((868100 + slot * 200))" >> radio.ini
cat radio.ini

### ordinal-by-regex
[[ $HOSTNAME =~ -[0-9]+$ ]] || exit 1
if [[ ${HOSTNAME##*-} -eq 0 ]]; then role=primary; else role=replica; fi
echo "$role"

### export-env-file
printf '# site\nSITE_NAME=north\nSITE_ID=7\nSITE_NOTE="two words"\n' > settings.env
set -a; . ./settings.env; set +a
SITE_PRIVATE=1
env | grep '^SITE_' | sort

### export-through-grep
printf '# comment\nA=1\nB=two\n' > .env
export $(grep -v '^#' .env | tr '\n' ' ')
sh -c 'echo "$A $B"'

### required-variable
: "${DB_HOST:?DB_HOST must be set}"
echo unreachable

### defaults
: "${PORT:=5432}" "${MODE=standalone}"
EMPTY=
echo "$PORT $MODE ${EMPTY:-a} ${EMPTY-b}. ${PORT:+--port=$PORT} ${NOPE:+--nope}."

### render-config
name=web port=8080
cat > app.conf <<EOF
server {
  listen $port;
  server_name ${name}.example.com;
  proxy_set_header Host \$host;
  root "$(echo "/srv/$name")";
  long a \
b
}
EOF
cat app.conf

### literal-config
cat <<'EOF' > entry.sh
echo "$1" `date` \$x \
end
EOF
cat entry.sh
cat <<\END
$HOME
END
cat <<"END"
$HOME
END

### indented-here-document
if true; then
	cat <<-EOF
		id=$((2 * 21))
	EOF
fi

### here-document-in-substitution
json=$(cat <<EOF
{"name": "it's (almost) $HOSTNAME"}
EOF
)
echo "$json"

### two-here-documents
cat <<A | tr a-z A-Z; cat <<B
first
A
second
B

### template-by-eval
echo 'url=http://${HOSTNAME}:$PORT/' > template
PORT=80
eval "cat <<EOF
$(cat template)
EOF
"

### peer-list
peers=
for i in $(seq 0 2); do
  peers="${peers:+$peers,}etcd-$i=http://etcd-$i.etcd:2380"
done
echo "$peers"

### split-host-and-port
for target in db:5432 cache.svc:6379; do
  host=${target%:*} port=${target##*:}
  echo "$host -> $port"
done

### parse-url
url=postgres://user:secret@db.local:5432/app?sslmode=off
scheme=${url%%://*}; rest=${url#*://}; auth=${rest%%@*}; rest=${rest#*@}
echo "$scheme ${auth%%:*} ${rest%%/*} ${rest#*/}" "${url%\?*}"

### split-by-ifs
list='a.svc,b.svc,,c.svc'
old=$IFS; IFS=,
set -- $list
IFS=$old
echo $#
for item; do echo "<$item>"; done

### replace-in-variable
name=my-app.v1.2
echo "${name//-/_} ${name/./:} ${name//[.-]/} ${name/app}"
path=/a/b/c
echo "${path//\//_}"

### substring
sha=0123456789abcdef
echo "${sha:0:7} ${sha:10} ${sha: -4} ${sha::2} ${sha:2:-2} ${#sha} <${sha:20}>"

### trim-white-space
v='   padded text  '
v="${v#"${v%%[![:space:]]*}"}"
v="${v%"${v##*[![:space:]]}"}"
echo "<$v>"

### strip-carriage-return
line=$'value\r'
line=${line%$'\r'}
echo "${#line}"
printf '%s' $'a\tb\n\x41\101\\ it\'s\n'

### split-on-newlines
IFS=$'\n\t'
for line in $(printf 'a b\nc d\n'); do echo "<$line>"; done

### copy-defaults-once
mkdir defaults data; echo new > defaults/a.conf; echo new > defaults/b.conf; echo old > data/a.conf
for f in defaults/*.conf; do
  [ -e "data/${f##*/}" ] || cp "$f" data/
done
cat data/*

### empty-directory
mkdir data
if [ -z "$(ls -A data)" ]; then echo initialising; fi
for f in data/*; do [ -e "$f" ] || echo "no match: $f"; done

### init-scripts-by-suffix
mkdir init.d; echo 'echo sourced; X=1' > init.d/10-a.sh; echo 'select 1' > init.d/20-b.sql; : > init.d/README
for f in init.d/*; do
  case "$f" in
    *.sh) . "$f" ;;
    *.sql | *.sql.gz) echo "running $f" ;;
    *) echo "ignoring $f" ;;
  esac
done
echo "$X"

### directories-only
mkdir -p t/a t/b t/.hidden; touch t/file t/a/x.log t/b/y.log
for d in t/*/; do echo "$d"; done
echo t/*/*.log t/.h* t/[ab] t/[!a] "t"/f*

### retry-until-file
n=0
until [ -f ready ]; do
  n=$((n + 1)); echo "attempt $n"
  [ "$n" -ge 3 ] && touch ready
  sleep 0.01
done

### retry-with-backoff
retry() {
  local tries=$1 delay=1 i; shift
  for i in $(seq "$tries"); do
    "$@" && return 0
    echo "try $i failed, waiting $delay"; delay=$((delay * 2))
  done
  return 1
}
retry 3 test -e missing || exit 7

### secret-from-file
unlock() {
  local pointer="${1}_PATH" path
  eval "path=\${$pointer:-} fallback=\${$1:-}"; unset "$pointer"
  [ -n "$path" ] && export "$1"="$(cat "$path")$fallback"
}
echo 4071 > pin; export SIM_PATH=pin
unlock SIM
sh -c 'echo "$SIM ${SIM_PATH-gone}"'

### properties-from-environment
export KAFKA_LOG_DIRS=/data KAFKA_NUM_PARTITIONS=3 KAFKA_OPTS='a=b c'
env | grep '^KAFKA_' | sort | while IFS='=' read -r name value; do
  echo "$(echo "${name#KAFKA_}" | tr 'A-Z_' 'a-z.')=$value"
done

### read-last-line-without-newline
printf 'a=1\n\n# c\nb=2' > conf
while IFS= read -r line || [ -n "$line" ]; do
  case $line in ''|\#*) continue ;; esac
  echo "$line"
done < conf

### read-passwd-fields
echo 'app:x:1000:1000:App User:/home/app:/bin/sh' > passwd
IFS=: read -r user _ uid gid rest < passwd
echo "$user $uid $gid $rest"

### latin1-passes-through
printf 'caf\351=1\n' > in
while IFS= read -r line; do echo "$line"; done < in
x=$(cat in); printf '%s\n' "$x"; cat <<EOF
$x
EOF

### memory-share
limit=536870912
echo "-Xmx$((limit * 75 / 100 / 1024 / 1024))m $((limit >> 20)) $((limit > 1 << 30 ? 4 : 1))"

### random-jitter
a=$RANDOM b=$RANDOM c=$RANDOM
[ "$a" -ge 0 ] && [ "$a" -le 32767 ] && [ "$a$b" != "$b$c" ] && echo random
[ $((RANDOM % 10)) -lt 10 ] && echo bounded
RANDOM=5; a=$RANDOM; RANDOM=5; [ "$a" = "$RANDOM" ] && echo repeatable

### random-password
tr -dc 'A-Za-z0-9' < /dev/urandom | head -c 16 | wc -c
cat /dev/urandom | tr -dc 'a-z' | head -c 20 | wc -c

### lock-by-noclobber
if (set -C; echo 1 > lock) 2>/dev/null; then echo first; fi
if (set -o noclobber; echo 2 > lock) 2>/dev/null; then echo second; else echo busy; fi
set -C; echo 3 >| lock; cat lock

### entrypoint-prepends-command
set -- --port 80
if [ "${1#-}" != "$1" ]; then set -- echo server "$@"; fi
exec "$@"

### script-with-interpreter-options
printf '#!/bin/sh -e\necho "$0 $# $1"\nfalse\necho unreachable\n' > run.sh
chmod +x run.sh
./run.sh 'a b' c; echo "status $?"

### script-through-env
printf '#!/usr/bin/env bash\nif [[ $1 == a* ]]; then echo "${1^^}"; fi\n' > run.sh
chmod +x run.sh
./run.sh abc

### script-in-path
mkdir bin; printf 'echo "helper $1 ${LOCAL-unset} $SHARED"\n' > bin/helper; chmod +x bin/helper
PATH=$PWD/bin:$PATH LOCAL=1; export SHARED=2
helper x

### missing-interpreter
printf '#!/opt/missing/python3\necho wrong\n' > run.py; chmod +x run.py
./run.py; echo $?

### script-directory
mkdir -p app/bin; echo 'cd "$(dirname "$0")/.." && basename "$PWD"' > app/bin/start
sh app/bin/start

### library-with-arguments
echo 'echo "lib $1"; [ "$1" = x ] && return 3; echo more' > lib.sh
set -- outer
source ./lib.sh x; echo "$? $1"
. ./lib.sh

### missing-library
. ./missing.sh
echo unreachable

### command-exists
if command -v sed > /dev/null 2>&1; then echo sed; fi
if ! command -v jq > /dev/null; then echo 'no jq'; fi
[ -x "$(command -v grep)" ] && echo executable
type nothing > /dev/null 2>&1 || echo missing
hash cat 2>/dev/null && echo hashed

### umask-round-trip
old=$(umask); umask 077; umask; umask "$old"

### version-comparison
version=v1.28.3-eks
IFS=. read -r major minor patch <<EOF
${version#v}
EOF
[ "$major" -eq 1 ] && [ "$minor" -ge 25 ] && echo "ok ${patch%%-*}"

### other-shell-names
ash -c 'echo ash $0 $1' name one
bash -c 'echo bash'
busybox echo applet
echo 'echo "piped $1"' | sh -s -- argument
sh -ec 'false; echo no'; echo $?
sh -o pipefail -c 'false | true'; echo $?
