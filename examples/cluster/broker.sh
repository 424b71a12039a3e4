#!/bin/sh
# Prepares a broker for trying the template `fleet`, in the current directory: a CA, a certificate for each node, and
# mosquitto.conf. The broker requires such a certificate, and the template's password. Subscribers use broker.sock.
set -eu
[ $# -ge 3 ] || { echo "usage: sh broker.sh ADDRESS USER NODE..." >&2; exit 2; }
address=$1
user=$2
shift 2
umask 077

certificate() {
    name=$1
    shift
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$name" \
        -keyout "$name.key" -out "$name.crt" "$@" 2> openssl.log || { cat openssl.log >&2; exit 1; }
}
issue() { certificate "$@" -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE; }

certificate ca
issue broker -addext "subjectAltName=DNS:broker.example.com,IP:$address"
for node in "$@"; do issue "$node"; done

rm -f passwords openssl.log
mosquitto_passwd -c -b passwords "$user" change-me
cat > mosquitto.conf <<END
per_listener_settings true
user $(id -un)

listener 8883 $address
cafile ca.crt
certfile broker.crt
keyfile broker.key
require_certificate true
password_file passwords

listener 0 broker.sock
allow_anonymous true
END
