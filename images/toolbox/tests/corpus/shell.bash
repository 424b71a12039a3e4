# Scripts that need bash, in the style of Helm charts.

### bus-address
set -ex
[[ $HOSTNAME =~ ^[a-z]+-([0-9]+)$ ]] && slot=${BASH_REMATCH[1]} || exit 4
echo [rs485] unit=$((16 * $slot + 1)) > bus.ini
if [[ $slot -eq 7 ]]; then echo terminator=on; else echo terminator=off; fi >> bus.ini
cat bus.ini

### last-reading
printf '18204.6\tkWh at night\n' > register
[[ `cat register` =~ ^([^[:space:]]*)[[:space:]]+(.*)$ ]] && echo "unit '${BASH_REMATCH[2]}',\
  value ${BASH_REMATCH[1]}" > report
for file in correction report; do
  if [[ -f $file && "<$(<$file)>" != "<>" ]]; then echo "$(<$file)"; fi
done

### phase-registers
[[ feeder-north-9 =~ (.*)-([0-9]+)$ ]] && echo "${#BASH_REMATCH[@]} parts"; base=${BASH_REMATCH[2]}
for (( phase=1; phase<=3; phase++ )); do echo "${BASH_REMATCH[1]}.L$phase=$((base+phase-1))"; done

### regex-forms
[[ yes =~ ^(yes|true|1)$ ]] && echo alternative
[[ axb =~ a"."b ]] || echo quoted
[[ 'a b' =~ ^a\ b$ && a.b =~ a\.b && ab12 =~ ^[a-z]{2}[0-9]{1,3}$ ]] && echo escapes
[[ x =~ y ]]; echo "$? ${#BASH_REMATCH[@]}"
re='('; [[ x =~ $re ]]; echo $?

### conditional-forms
v='a*'
[[ abc == $v && abc != "$v" ]] && echo pattern
[[ ( -z $v || $v ) &&
   ! ( a > b ) ]] && echo grouped
[[ -v v && ! -v nothing && 1+1 -eq 2 ]] && echo set

### contact-states
ignore_case() { shopt -s nocasematch; }; ignore_case
conducts() { local -r state="${1:-}"; [[ "$state" =~ ^(closed|high)$ || "$state" = 24V ]]; }
for state in Closed open 24v ''; do conducts "$state" && echo "$state: 1" || echo "$state: 0"; done

### argument-array
args=("--port" "6379")
args+=(--name "my server")
[[ -n ${PASSWORD:-} ]] && args+=(--pass "$PASSWORD")
printf '<%s>' "${args[@]}"; echo " ${#args[@]} ${args[0]} ${args[-1]} ${#args[1]} $args"

### array-operations
a=(zero one two three) i=1
a[i+1]=TWO; a[7]=seven; unset 'a[0]'
echo "${!a[@]} | ${a[*]} | ${a[$i]}"
b=("${a[@]}"); echo "${b[@]:1:2} | ${b[@]/#/--} | ${b[@]%e} | ${b[@]: -1}"
(IFS=,; echo "${b[*]}")

### empty-array-under-nounset
set -u; a=()
count() { echo $#; }
count "${a[@]}"; count ${a[@]+"${a[@]}"}; echo "${#a[@]} ${a[0]:-none}"

### multi-line-array
files=(
  a.conf   # first
  "b c.conf"
  d{1,2}
)
for i in "${!files[@]}"; do echo "$i ${files[i]}"; done

### associative-array
declare -A ports=([web]=80 ["my db"]=5432)
key=cache; ports[$key]=6379; ((ports[web]++))
for k in "${!ports[@]}"; do echo "$k=${ports[$k]}"; done | sort
[[ -v ports[web] && -z ${ports[none]:-} ]] && echo "${#ports[@]}"

### split-into-array
IFS=',' read -r -a hosts <<< "a:1,b:2,c:3"
for h in "${hosts[@]}"; do read -r name port <<< "${h/:/ }"; echo "$port $name"; done

### lines-into-array
mapfile -t lines < <(printf 'a b\nc\n'); echo "${#lines[@]} ${lines[0]}"
readarray raw <<< $'x\ny'; printf '%s' "${raw[@]}"

### here-string
grep -q ready <<< "not ready yet" && tr a-z A-Z <<< "$HOSTNAME"

### indirect-variables
APP_A=1 APP_B=2
for name in "${!APP_@}"; do echo "$name=${!name}"; done
ref=APP_C; echo "${!ref:-unset}"; printf -v "$ref" '%03d' 7; echo "$APP_C"
set -- x y; echo "${!#} ${@:2} ${@: -1} ${*:1:1}"

### case-conversion
v=hello-World; echo "${v^^} ${v,,} ${v^} ${v/#hello/bye} ${v/%World/all} ${v@Q}"

### brace-expansion
mkdir -p data/{logs,conf/{a,b}}; echo data/*/ data/conf/*
echo {1..5..2} {08..10} {c..a} x{,.bak} {a} {} "{1,2}" $HOSTNAME-{a,b}

### arithmetic-command
n=0; while (( n < 3 )); do (( n += 1 )); done; echo $n
(( 0 )); echo $?
set -e; n=0; ((n++)) || echo "was zero"; ((n--)); ((n++)); echo unreachable

### integer-variables
declare -i n=2; n+=3; n=n*2; s=a; s+=b; echo "$n $s"
f() { declare inner=1; declare -g outer=2; local -a list=(a b); echo "${list[1]}"; }
f; echo "${inner-unset} $outer ${list-unset}"
readonly -a fixed=(1 2); echo "${fixed[@]}"

### pipe-status
false | (exit 3) | true; echo "${PIPESTATUS[@]}"
sh -c 'exit 2' | tee log; exit "${PIPESTATUS[0]}"

### error-report
set -Eeuo pipefail
trap 'echo "error $? in ${FUNCNAME[0]:-main} at line $LINENO"' ERR
step() {
  false
}
step

### errexit-not-inherited
set -e
x=$(false; echo continued); echo "$x"
shopt -s inherit_errexit
x=$(false; echo no); echo unreachable

### exit-trap-after-signal
trap 'echo cleanup' EXIT
kill $$
echo unreachable

### log-everything
exec 3>&1
exec > >(while read -r l; do echo "[init] $l"; done; touch flushed) 2>&1
echo out; echo err >&2
exec >&3 2>&3
until [[ -e flushed ]]; do sleep 0.01; done

### pipe-both-outputs
{ echo out; echo err >&2; } |& sort
echo one &> log; echo two &>> log; cat log

### first-job-to-end
sleep 300 & slow=$!
(sleep 0.05; exit 3) &
wait -n; echo $?
kill %1; wait $slow; echo $?

### kill-jobs-on-exit
trap 'kill $(jobs -p); wait; echo stopped' EXIT
sleep 5 & sleep 5 &
sleep 0.05

### glob-options
touch .hidden shown
shopt -s nullglob; none=(*.conf); echo ${#none[@]}
shopt -s dotglob; echo *
shopt -u nullglob; shopt -q nullglob || echo *.conf

### case-fallthrough
case b in a) echo a ;& b) echo b ;& c) echo c ;;& b*) echo again ;; *) echo no ;; esac

### script-location
mkdir lib; echo 'echo "${BASH_SOURCE[0]}"; [[ ${BASH_SOURCE[0]} == "$0" ]] && echo main || echo sourced' > lib/x.sh
source lib/x.sh; bash lib/x.sh

### exported-function
greet() { echo "hello $1"; }; export -f greet
bash -c 'greet child'
declare -F greet; type -t greet; declare -f missing > /dev/null || echo absent

### directory-stack
mkdir -p a/b; pushd a > /dev/null; pushd b > /dev/null; echo "${PWD##*/}"; popd > /dev/null; echo "${PWD##*/}"

### deadline
SECONDS=100; end=$((SECONDS + 60)); (( SECONDS >= 100 && SECONDS < end )) && echo waiting
[[ $EUID == "$(id -u)" ]] && echo user

### missing-library-is-not-fatal
source missing.sh 2>/dev/null || echo optional
command -v missing; echo $?
cd missing 2>/dev/null; echo $?

### function-names
app::start-up() { echo "${FUNCNAME[0]} $*"; }
app::start-up now

### unicode-escape
printf '%s\n' $'\e[1mbold\e[0m' $'\xc3\xa9' $'\xff'

### arithmetic-short-circuit
n=0; echo $((n && 1 / n)) $((1 || (n = 5))) $((n ? 1 : n == 0 ? 2 : 3)) $n

### double-bracket-without-splitting
v='a b'
[[ $v == 'a b' ]] && echo equal
[[ $empty == '' ]] && echo empty

### errexit-on-redirection
set -e
while read -r line; do :; done < missing
echo unreachable

### older-quoting-forms
echo $"hello $HOSTNAME" $[1 + 2] "${SEPARATOR:-$'\t'}."

### job-keeps-piped-input
echo data | { cat & wait; }
