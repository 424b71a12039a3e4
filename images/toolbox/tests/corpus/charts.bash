### library-logging
set -o errexit -o nounset -o pipefail
stderr_print() { local bool="${QUIET:-false}"; shopt -s nocasematch; if ! [[ "$bool" = 1 || "$bool" =~ ^(yes|true)$ ]]; then printf "%b\\n" "${*}"; fi; }
is_int() { local -r int="${1:?missing value}"; if [[ "$int" =~ ^-?[0-9]+ ]]; then true; else false; fi; }
stderr_print "\033[38;5;2mINFO \033[0m ==> start"; QUIET=TRUE stderr_print hidden; is_int -4 && ! is_int x && echo ints
### kafka-properties
export KAFKA_CFG_LOG_RETENTION__MS=5 KAFKA_CFG_NODE_ID=1
for var in "${!KAFKA_CFG_@}"; do
  key="$(echo "$var" | sed -e 's/^KAFKA_CFG_//g' -e 's/__/-/g' -e 's/_/\./g' | tr '[:upper:]' '[:lower:]')"; echo "$key=${!var}"
done
read -r -a listeners <<< "$(tr ',' ' ' <<< "CLIENT://:9092,INTERNAL://:9094")"
for l in "${listeners[@]}"; do [[ "$l" =~ ^([A-Z]+)://.*:([0-9]+)$ ]] && echo "${BASH_REMATCH[1],,} ${BASH_REMATCH[2]}"; done
(IFS=,; echo "${listeners[*]/:\/\//://$HOSTNAME}")
### replace-in-file
replace_in_file() {
  local filename="${1:?}" match="${2:?}" substitute="${3:?}" result; local -r del=$'\001'
  result="$(sed -E "s${del}${match}${del}${substitute}${del}g" "$filename")"; echo "$result" > "$filename"
}
printf '#port=1\nurl=x\n' > f; replace_in_file f '^#?\s*port\s*=.*' 'port=a/b|c'; cat f
sed -E -e ':a;N;$!ba' -e 's/\n/;/g' f
### retry-while
retry_while() {
  local cmd="${1:?}" retries="${2:-12}" return_value=1; read -r -a command <<<"$cmd"
  for ((i = 1; i <= retries; i += 1)); do "${command[@]}" && return_value=0 && break; sleep 0.01; done; return $return_value
}
n=0; check() { (( ++n >= $1 )); }; retry_while "check 3"; echo $? $n; retry_while "check 99" 2 || echo "gave up at $n"
### file-variables
vars=(DB_PASSWORD DB_USER); echo hunter2 > pw; export DB_PASSWORD_FILE=pw
for v in "${vars[@]}"; do f="${v}_FILE"
  if [[ -n "${!f:-}" ]]; then if [[ -r "${!f:-}" ]]; then export "${v}=$(< "${!f}")"; unset "${f}"; fi; fi
done; unset vars; env | grep ^DB_; [[ -v DB_USER ]] || echo no user
### mongodb-members
IFS='-' read -ra ADDR <<< "$HOSTNAME"; echo "${ADDR[-1]} ${#ADDR[@]} ${ADDR[*]:0:1}"
members=(); for i in {0..2}; do members+=("{_id: $i, host: \"m-$i\"}"); done
printf -v joined '%s,' "${members[@]}"; cat <<-EOS
	rs.initiate({members: [${joined%,}]}) \$set
	EOS
[[ " ${members[*]} " == *"m-2"* ]] && echo member
### redis-ping
response=$(timeout -s 15 5 bash -c 'echo "LOADING Redis is loading"')
if [ "$?" -eq "124" ]; then echo "Timed out"; exit 1; fi
first=$(echo $response | head -n1 | awk '{print $1;}')
if [ "$response" != "PONG" ] && [ "$first" != "LOADING" ]; then exit 1; fi
status=0; bash -ec '[[ -f missing ]]; echo no' || status=$?; echo $status
### memory-units
to_mb() { local a="${1:-}"; if [[ $a =~ ^([0-9]+)(m|M|g|G) ]]; then s="${BASH_REMATCH[1]}"; [[ "${BASH_REMATCH[2]}" = [gG] ]] && a="$((s * 1024))" || a=$s; fi; echo "$a"; }
to_mb 2G; to_mb 512m; to_mb 7; declare -ri half=$(to_mb 1G)/2; echo $half $((10#08 + 1)) $(( half > 256 ? 256 : half ))
### process-init-files
mkdir init; echo 'echo sourced' > init/a.sh; echo 'select 1;' | gzip > init/b.sql.gz; touch 'init/c d.txt'
while IFS= read -r -d '' f; do
  case "$f" in *.sh) . "$f" ;; *.sql.gz) gunzip -c "$f" | cat ;; *) printf '%s: ignoring %s\n' "${FUNCNAME[0]:-main}" "$f" ;; esac
done < <(find init -type f -print0 | sort -z)
_is_sourced() { [ "${#FUNCNAME[@]}" -ge 2 ] && [ "${FUNCNAME[1]}" = 'source' ]; }; _is_sourced || echo direct
### quoted-environment
v="it's a \$test"; printf 'export V=%q\n' "$v" > env.sh; unset V; . ./env.sh; echo "$V"
printf '%q %q %q\n' plain 'a b' ''; type -t printf; command -v nothing >/dev/null 2>&1 || echo absent
### script-from-a-running-command
echo 'echo "got $1"' > s; slowly() { awk '{ system("sleep 0.02"); print }' s; }
slowly | bash /dev/stdin a; slowly | . /dev/stdin b; slowly | { echo "$(< /dev/stdin)"; }; slowly | cp /dev/stdin t; cat t
slowly | { mapfile -t l; echo "${l[0]}"; }; yes | rm -i t 2> /dev/null; ls
