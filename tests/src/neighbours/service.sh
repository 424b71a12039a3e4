# Logs a tick and updates a file every second, and grows by 1 MiB for each HTTP request.
# Files are overwritten in place, because no pod is promised new blocks on a full disk.
set -e

respond() {
    until read -r received </volume/requests && ((received == $1)); do sleep 1; done
    printf 'HTTP/1.0 204 No Content\r\n\r\n'
}

receive() {
    read -r _
    echo "$1" 1<>/volume/requests
    cat >/dev/null
}

echo 0 >/volume/requests
for request in {1..9}; do respond $request | nc -l -p 8080 | receive $request; done &

printf -v block %32768s
for ((tick = 1, count = 0; tick < 10000; tick++)); do
    read -r requests </volume/requests
    for (( ; count < 32 * requests; count++)); do blocks[count]=$block; done

    echo $tick 1<>/volume/tick
    echo $tick "$requests"
    sleep 1
done
