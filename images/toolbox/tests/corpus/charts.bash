### alarm-levels
set -o pipefail -o nounset -o errexit
shopt -s nocasematch
paint() {
  local -r reading="${1:?no reading}"; local level="${LEVEL:-normal}"
  if ! [[ "$reading" =~ ^-?[0-9]+ ]]; then false
  elif [[ "$level" =~ ^(alarm|trip)$ || "$level" = 9 ]]; then printf "%b\\n" "\033[1;31m${*}\033[0m"
  else true; fi
}
paint 21 C; LEVEL=Trip paint -18 C && ! paint open && echo "wire break"
### topics-from-environment
export POINT_HALL_AIR__TEMP=30001 POINT_YARD_LUX=30007
for point in "${!POINT_@}"; do
  echo "${!point} -> $(tr '[:upper:]' '[:lower:]' <<< "$point" | sed -e 's/__/\./g' -e 's/^point/site/g' -e 's/_/:/g')"
done
read -r -a links <<< "$(tr ';' ' ' <<< "MODBUS://:502;MQTT://:1883")"
for l in "${links[@]}"; do [[ "$l" =~ ^([A-Z]+)://.*:([0-9]+)$ ]] && echo "${BASH_REMATCH[2]}/${BASH_REMATCH[1],,}"; done
(IFS=,; echo "${links[*]/:\/\//://$HOSTNAME}")
### control-character-as-delimiter
printf '; unit = l\nscale=10\n' > meter.ini
with_unit() { local -r soh=$'\001'; local unit="${1:?}" line; line='^;?\s*unit\s*=.*'; sed -E "s${soh}$line${soh}unit=$unit${soh}g"; }
echo "$(with_unit 'm3/h|l/s' < meter.ini)" > meter.ini; cat meter.ini
sed -E -e ':a;N;$!ba' -e 's/\n/;/g' meter.ini
### bus-scan
polls=0; responds() { (( ++polls && $1 == $2 )); }
scan() {
  local last="${2:-9}" missing=4; read -r -a probe <<<"${1:?}"
  for ((unit = 1; unit <= last; unit += 2)); do sleep 0.01; "${probe[@]}" $unit || continue; missing=0 && break; done
  return $missing
}
scan "responds 5"; echo $? $unit $polls; scan "responds 2" 3 || echo "status $? after $polls polls"
### calibration-files
echo 1.02 > gain.txt; export CAL_GAIN_PATH=gain.txt; pointers=(CAL_GAIN_PATH CAL_ZERO_PATH)
for pointer in "${pointers[@]}"; do
  [[ -n "${!pointer:-}" && -r "${!pointer}" ]] || continue
  export "${pointer%_PATH}=$(< "${!pointer}")"; unset "${pointer}"
done
unset pointers; env | grep ^CAL_; [[ -v CAL_ZERO ]] || echo "no zero point"
### mongodb-members
IFS='-' read -ra ADDR <<< "$HOSTNAME"; echo "${ADDR[-1]} ${#ADDR[@]} ${ADDR[*]:0:1}"
members=(); for i in {0..2}; do members+=("{_id: $i, host: \"m-$i\"}"); done
printf -v joined '%s,' "${members[@]}"; cat <<-EOS
	rs.initiate({members: [${joined%,}]}) \$set
	EOS
[[ " ${members[*]} " == *"m-2"* ]] && echo member
### modem-signal
reply=$(timeout -s 15 20 bash -c 'printf "+CSQ: 17,99\nOK\n"'); [ "$?" -eq "0" ] || exit 5
quality=$(echo "$reply" | head -n1 | awk '{print $2;}')
if [ "$quality" != "99,99" ] && [ "$quality" != "" ]; then echo $reply; fi
status=0; bash -ec '[[ -f missing ]]; echo no' || status=$?; echo $status
### power-units
watts() {
  local text="${1:-}" factor
  [[ $text =~ ^([0-9]+)(W|kW|KW) ]] || { echo "$text?"; return; }
  [[ "${BASH_REMATCH[2]}" = [kK]W ]] && factor=1000 || factor=1; echo "$((${BASH_REMATCH[1]} * factor))"
}
watts 11kW; watts 60W; watts 7; declare -ri phase=$(watts 9KW)/3; echo $phase $((10#08 + 1)) $(( phase > 2300 ? 2300 : phase ))
### spool-replay
mkdir spool; echo 'unit=kWh' > spool/0.env; echo 412 | gzip > spool/1.csv.gz; touch 'spool/2 torn.tmp'
while IFS= read -r -d '' entry; do
  case "$entry" in *.csv.gz) gunzip -c "$entry" | cat; echo $unit ;; *.env) . "$entry" ;; *) printf '%s left by %s\n' "$entry" "${FUNCNAME[0]:-top}" ;; esac
done < <(find spool -type f -print0 | sort -z)
trace() { echo "depth ${#FUNCNAME[@]}, caller <${FUNCNAME[1]}>"; }; replay() { trace; }; trace; replay
### quoted-environment
v="it's a \$test"; printf 'export V=%q\n' "$v" > env.sh; unset V; . ./env.sh; echo "$V"
printf '%q %q %q\n' plain 'a b' ''; type -t printf; command -v nothing >/dev/null 2>&1 || echo absent
### script-from-a-running-command
echo 'echo "got $1"' > s; slowly() { awk '{ system("sleep 0.02"); print }' s; }
slowly | bash /dev/stdin a; slowly | . /dev/stdin b; slowly | { echo "$(< /dev/stdin)"; }; slowly | cp /dev/stdin t; cat t
slowly | { mapfile -t l; echo "${l[0]}"; }; yes | rm -i t 2> /dev/null; ls
