# Scripts of probes and lifecycle hooks.

### file-probe
touch healthy; test -f healthy && cat healthy && rm healthy; cat healthy

### modem-response
reply=$(echo CONNECT 9600)
if [ "${reply:0:7}" != "CONNECT" ] && [ "$reply" != "OK" ]; then exit 1; fi; echo "$reply"

### first-word-of-response
reply='WARMUP 40 seconds left'
state=$(echo $reply | cut -d' ' -f1 | head -n1)
[[ "$state" != MEASURING && "$state" != WARMUP ]] && exit 1
echo "$state"

### status-code-class
for code in 200 301 404 503; do
  case $code in 2??|3[0-9][0-9]) echo ok ;; 4*) echo client ;; *) echo fail ;; esac
done

### double-bracket-files
mkdir d; echo x > f; : > empty
[[ -d d && -f f && ! -e nothing ]] && echo one
[[ -s empty || -s f ]] && echo two
[[ -z $UNSET ]] && [[ -n $HOSTNAME ]] && echo three
[[ -e nothing ]]

### double-bracket-patterns
state='{"status":"green"}'
[[ $state == *green* ]] && echo green
[[ $state != *red* ]] && echo 'not red'
[[ $HOSTNAME = store-? ]] && echo store

### double-bracket-regex-variable
re='^[0-9]+\.[0-9]+$'
for v in 1.20 1x20 v1.2; do if [[ $v =~ $re ]]; then echo "$v yes"; else echo "$v no"; fi; done

### double-bracket-numbers
lag=08
[[ $lag -lt 10 ]] && echo fresh
[[ 10 -gt 9 && 3 -ne 4 ]] && echo numbers
[[ abc -eq 0 ]]; echo $?

### heartbeat-age
date +%s > beat
[ $(( $(date +%s) - $(cat beat) )) -lt 60 ] && echo alive

### pid-file
sleep 300 & echo $! > app.pid
kill -0 "$(cat app.pid)" && echo running
kill "$(cat app.pid)"; wait
kill -0 "$(cat app.pid)" 2>/dev/null || echo stopped

### silence-both-outputs
ls missing &> /dev/null || echo failed
{ echo out; echo err >&2; } &> both; cat both
echo more >& both; cat both

### order-of-redirections
{ echo out; echo err >&2; } 2>&1 > file | tr a-z A-Z; cat file

### capture-only-errors
errors=$( { echo out; echo err >&2; } 2>&1 > /dev/null ); echo "$errors"

### pipefail
set -o pipefail
echo ok | grep -q ok; echo $?
sh -c 'exit 3' | cat; echo $?
(exit 2) | (exit 4) | true; echo $?
set +o pipefail
false | true

### strict-mode
set -euo pipefail
echo "${OPTIONAL:-}" "$@"
count=$(echo abc | grep -c x || true)
echo "$count"
echo "$UNDEFINED"
echo unreachable

### errexit-spares-lists
set -e
[ -f missing ] && echo no
for i in 1 2; do [ $i = 3 ] && echo no; done
if true; then [ -d missing ] && echo no; fi
{ false && true; }
! true
echo survived

### errexit-function-status
set -e
check() { [ -f missing ] && echo no; }
if check; then echo no; fi
check || echo handled
check
echo unreachable

### errexit-in-substitution
set -e
x=$(false; echo continued); echo "$x"
x=$(set -e; false; echo no)
echo "unreachable $x"

### local-hides-status
set -e
f() { local x=$(false); echo "went on"; local y; y=$(exit 3); echo no; }
f

### exit-status-of-last-command
sh -c 'exit 3'; status=$?
[ $status -ne 0 ] && echo "failed with $status" >&2
exit $status

### cleanup-on-exit
dir=work.$$; mkdir "$dir"
trap 'status=$?; rm -rf "$dir"; ls; echo "cleaned $status"; exit' EXIT
set -e
sh -c 'exit 4'

### cleanup-sees-local
main() { local tmp=scratch; trap 'echo "removing $tmp"' EXIT; exit 2; }
main

### err-trap
trap 'echo "failed with $?"' ERR
false
false || true
if false; then :; fi
(exit 3)
echo end

### numbered-traps
trap 'echo caught' 1 2 15
trap 'echo bye' 0
kill -15 $$; kill -s HUP $$
trap - 1 2 15
trap

### trap-in-subshell
trap 'echo outer' EXIT
(echo one); x=$(echo two); echo $x | cat
(trap 'echo inner' EXIT; exit 3); echo $?

### log-to-file-and-back
exec 3>&1 > hook.log 2>&1
echo hidden; ls missing 2>/dev/null
exec 1>&3 3>&-
echo shown; cat hook.log

### descriptor-survives-group
{ exec 4> out; } 2>/dev/null
echo kept >&4; cat out

### read-two-files
printf '1\n2\n' > a; printf 'x\ny\n' > b
while read -r l <&3 && read -r -u 4 r; do echo "$l$r"; done 3< a 4< b

### drain-connections
echo 3 > connections
while [ "$(cat connections)" -gt 0 ]; do
  echo "waiting for $(cat connections)"; echo $(($(cat connections) - 1)) > connections
done

### log-function
log() { printf '%s [%-5s] %s\n' "$HOSTNAME" "$1" "$(shift; echo "$*")"; }
function die { log ERROR "$@"; exit 1; }
function info() { log INFO "$@"; }
info starting up
false || die "cannot start:" reason

### unknown-command
missing-tool --version; echo $?
missing-tool 2>/dev/null || echo fallback
missing-tool

### unknown-option
set -o nosuchoption 2>/dev/null || exit 2
echo unreachable

### syntax-error-after-output
echo before
if true; then
echo never

### change-directory
mkdir -p a/b; cd a/b; cd ..; echo "${PWD##*/} ${OLDPWD##*/}"
cd - > /dev/null; cd -- ..; (cd b); basename "$(pwd -P)"
cd missing 2>/dev/null || echo "failed $?"

### trace-does-not-change-output
set -x
v=$(echo a | tr a b); echo "$v"
{ set +x; } 2>/dev/null
case $- in *x*) echo on ;; *) echo off ;; esac

### restore-options
set -u; saved=$(set +o); set +u; eval "$saved"
case $- in *u*) echo restored ;; esac
