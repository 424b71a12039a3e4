#!/bin/sh
# Runs on the node, in the pod of enroll.sh. It connects to the broker with the files in /new, and then stores them.
#
# Exit codes: 0 stored, 1 rejected, 3 the broker is away. After a failure, the node runs it again until the pod is deleted.
set -eu
FILES="ca.crt tls.crt tls.key"

finish() { echo "$2" > /dev/termination-log; exit "$1"; }

byte() { printf '%b' "\\0$(printf %o "$1")"; }
string() { length=$(printf %s "$1" | wc -c); byte $((length / 256)); byte $((length % 256)); printf %s "$1"; }

# Prints an MQTT 3.1.1 CONNECT packet with the bridge's login, and with a client ID and a clean session of its own.
connect_packet() {
    user=$(printf %s "${MQTT_USERNAME:-}")
    password=$(printf %s "${MQTT_PASSWORD:-}")
    {
        string MQTT; byte 4; byte $((2 + 128 * (${#user} > 0) + 64 * (${#password} > 0))); byte 0; byte 60
        string "${MQTT_CLIENT_ID:-$(hostname)}-enroll"
        [ -z "$user" ] || string "$user"
        [ -z "$password" ] || string "$password"
    } > /tmp/body

    size=$(wc -c < /tmp/body)
    byte 16
    while [ "$size" -gt 127 ]; do byte $((size % 128 + 128)); size=$((size / 128)); done
    byte "$size"
    cat /tmp/body
}

# Prints the broker's response in hexadecimal, or the error. The node adds TLS, with the files in /new.
connect() {
    connect_packet > /tmp/connect
    # shellcheck disable=SC2016 # The inner shell expands its arguments.
    timeout 60 sh -c 'exec 3<> "/dev/tcp/$1/$2"; echo connected; cat /tmp/connect >&3; head -c 4 <&3 | xxd -p' \
        sh "${1%:*}" "${1##*:}" 2>&1 || [ $? -lt 124 ] || echo "timed out"
}

# Copies a directory's files, and points `current` to the copy. That one rename is all that a power cut can interrupt.
switch_to() {
    copy=$(mktemp -d files.XXXXXX)
    for file in $FILES; do [ ! -e "$1/$file" ] || install -m 600 "$1/$file" "$copy"; done
    sync "$copy"/* "$copy" .
    ln -sfn "$copy" current
    sync .
}

store() {
    mkdir -p /site/tls
    cd /site/tls

    # Plain files first become links to the same content.
    [ ! -e ca.crt ] && [ ! -e tls.crt ] || switch_to .
    for file in $FILES; do ln -sf "current/$file" "$file"; done
    switch_to /new

    for old in files.*; do [ "$old" = "$copy" ] || rm -r "$old"; done
    sync . ..
    finish 0 "$1"
}

[ "$1" != none ] || store "(not proved, as requested)"

broker=$(printf %s "${MQTT_URL:-}" | sed 's|.*://||; s|/*$||; /:[0-9]*$/!s/.$/&:8883/')
if [ -z "$broker" ]; then
    # Credentials cannot be in use before a gateway has created its state.
    [ -e /site/tls/tls.crt ] && [ -e /site/state ] || store "(not proved, because no gateway is deployed yet)"
    finish 1 "a gateway has run there, but its DaemonSet was not found; check the namespace, or set ENROLL_PROOF=none"
fi
echo ",${HUSK_TLS:-}," | grep -qiF ",$broker," || finish 1 "husk.dev/tls does not list $broker; correct the DaemonSet"

response=$(connect "$broker" | tr '\n' ' ')
case $response in
    *' 20020000 '*) store "(proved with $broker)" ;;
    *' 20020003 '* | *'timed out'*) code=3 cause="$broker is unavailable or does not respond" ;;
    *' 2002'*) code=1 cause="$broker refused the login; check the password, and its rules for the client ID *-enroll" ;;
    *aborted*) finish 1 "the TLS handshake with $broker failed; check the CA, the certificate and the key" ;;
    connected*) finish 1 "$broker closed the connection; check that it accepts the certificate and the client ID *-enroll" ;;
    *) code=3 cause="$broker is unreachable: ${response##*: }" ;;
esac

# A node without credentials has none to lose, and its gateway needs them to start.
[ -e /site/tls/tls.crt ] || store "(not proved, because ${cause% })"
finish "$code" "$cause"
