# Background jobs, signals and pipelines whose stages run at the same time.

### writer-loop-is-killed
trap 'echo stopping; exit 0' TERM
(while true; do date >> log; sleep 0.05; done) > /dev/null 2>&1 & p=$!
until [ -s log ]; do sleep 0.01; done
kill $p; wait $p; echo "done $?"

### parallel-workers
for i in 1 2 3; do (echo "worker $i" > out.$i) & done
wait; cat out.*

### collect-statuses
pids=
for code in 0 3 0; do (sleep 0.01; exit $code) & pids="$pids $!"; done
for pid in $pids; do wait "$pid"; echo $?; done

### jobs-take-turns
(for i in 1 2 3; do until [ -e ping$i ]; do sleep 0.01; done; echo "pong $i"; touch pong$i; done) &
for i in 1 2 3; do echo "ping $i"; touch ping$i; until [ -e pong$i ]; do sleep 0.01; done; done
wait

### busy-loops-take-turns
{ while [ ! -e go ]; do :; done; touch gone; } &
touch go
while [ ! -e gone ]; do :; done
echo finished

### wait-for-unknown-job
wait 99999; echo $?
wait; echo $?

### job-cannot-change-variables
x=1; x=2 & wait; { cd /; x=3; } & wait
echo "$x"; [ "$PWD" != / ] && echo here

### job-has-no-input
echo data | { cat & wait; }
echo data > f; cat < f & wait

### function-in-background
serve() { trap 'echo draining; exit 5' TERM; touch up; while :; do sleep 0.02; done; }
serve & pid=$!
until [ -e up ]; do sleep 0.01; done
kill -TERM $pid; wait $pid; echo $?

### forward-signal-to-child
echo 'trap "echo child stops; exit 0" TERM; touch up; while :; do sleep 0.02; done' > app.sh
sh app.sh & child=$!
trap 'echo forwarding; kill $child' TERM
(until [ -e up ]; do sleep 0.01; done; kill $$) &
while kill -0 $child 2>/dev/null; do wait $child; done
echo end

### signal-interrupts-wait
trap 'action=reload' HUP
sleep 300 & sleeper=$!
(until [ -e woken ]; do sleep 0.1; kill -HUP $$; done) &
wait $sleeper; echo $? $action
trap '' HUP; touch woken; kill $sleeper; wait

### trap-waits-for-foreground
trap 'echo trapped' USR1
(kill -USR1 $$; sleep 0.05; echo child); echo "status $?"

### kill-cannot-be-trapped
(trap '' TERM; touch up; while :; do sleep 0.02; done) & p=$!
until [ -e up ]; do sleep 0.01; done
kill $p; sleep 0.05; kill -0 $p && echo survived
kill -9 $p; wait $p; echo $?

### watchdog
sleep 300 & task=$!
(sleep 0.05; kill $task) & dog=$!
wait $task; echo "task $?"; wait $dog; echo "dog $?"

### kill-all-jobs
sleep 5 & sleep 5 &
jobs -p > pids; wc -l < pids
kill $(cat pids); wait; echo done

### job-in-substitution
out=$( (until [ -e go ]; do sleep 0.01; done; sleep 0.05; echo late) & echo early; touch go ); echo $out
pid=$(sleep 300 > /dev/null & echo $!); kill $pid && echo killed

### list-in-background
false && echo no || echo yes > f & wait $!; echo $?; cat f

### pipeline-in-background
printf 'b\na\n' | sort > sorted & wait $!; cat sorted

### child-shell-has-own-id
[ "$(sh -c 'echo $$')" != $$ ] && [ "$(echo $$)" = $$ ] && echo ids
sh -c 'kill $$; echo no'; echo $?

### signal-names
kill -l 15; kill -l 137

### follow-log-in-background
: > app.log
tail -f app.log > copy & tailer=$!
echo started >> app.log
until grep -q started copy 2>/dev/null; do sleep 0.02; done
kill $tailer; cat copy

### follow-two-logs
echo one > a.log; echo two > b.log
tail -f a.log > a.out & a=$!
tail -f b.log > b.out & b=$!
until [ -s a.out ] && [ -s b.out ]; do sleep 0.02; done
kill $a $b; cat a.out b.out

### endless-loop-into-head
i=0; while :; do i=$((i + 1)); echo $i; done | head -n 3

### endless-loop-into-grep
while :; do echo starting; echo ready; sleep 0.01; done | grep -q ready && echo found

### endless-loop-through-filters
while :; do echo a:1; echo b:2; done | grep b | cut -d: -f2 | sed 's/2/two/' | head -n 2

### reader-leaves-early
while :; do echo line; done | while read -r l; do echo "$l"; break; done

### reader-answers-writer
{ echo question; until [ -e answered ]; do sleep 0.01; done; echo thanks; } |
  while read -r l; do echo "$l"; touch answered; done

### counter-in-pipeline
count=0; seq 3 | while read -r _; do count=$((count + 1)); done; echo $count
seq 3 | { while read -r n; do count=$((count + n)); done; echo $count; }

### large-pipeline
seq 30000 | tr 1 x | grep -v 7 | sort | wc -l
i=0; while [ $i -lt 1500 ]; do i=$((i + 1)); printf '%0100d\n' $i; done | tee copy | tail -n 1 | cut -c 95-
wc -c < copy

### slow-writer-into-tee
for i in 1 2 3; do echo $i; sleep 0.01; done | tee log | grep 2; echo $?; cat log

### loop-body-reads-a-file
echo 'a 1' > table
{ echo a; sleep 0.02; echo b; } | while read -r key; do grep "$key" table || echo "$key missing"; cut -c1 table; done

### read-with-timeout
{ until [ -e gave-up ]; do sleep 0.02; done; } | { read -t 0.05 x || echo timeout; touch gave-up; }

### timeout-stops-loop
timeout 1 sh -c 'while :; do sleep 0.05; done'; echo $?
timeout 60 sh -c 'exit 3'; echo $?

### timeouts-in-parallel
timeout 20 sh -c 'touch a; until [ -e b ]; do sleep 0.02; done' & first=$!
timeout 20 sh -c 'until [ -e a ]; do sleep 0.02; done; touch b; until [ -e c ]; do sleep 0.02; done' &
wait $first; echo $?; touch c; wait $!; echo $?

### shell-runs-lines-as-they-arrive
{ echo 'touch first'; until [ -e first ]; do sleep 0.01; done; printf 'if true\nthen echo second\nfi\nexit 3\n'; } | sh

### process-substitution
while read -r l; do last=$l; done < <(printf 'a\nb\n'); echo "$last"
cat <(echo one) <(echo two)

### yes-into-readers
yes | head -n 2
yes ab | head -c 1000000 | wc -c
yes | { read -r a; echo "$a"; }

### random-line
cat /dev/urandom | tr -dc 'a-z0-9' | fold -w 32 | head -n 1 | wc -c
