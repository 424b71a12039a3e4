#!/bin/bash
# Usage: isolate.sh WORK
#
# Runs play.py on WORK/cases.json in private namespaces, because a kubelet rewrites kernel settings. Needs root.
# KUBE_BIN is the directory of kubelet and kube-apiserver, ETCD_BIN that of etcd, and VENV a Python environment with
# grpcio and protobuf. After TIMEOUT seconds, every process is killed.
set -eu
[ $$ = 1 ] || exec timeout --foreground -s KILL "$TIMEOUT" \
  unshare --net --mount --pid --uts --ipc --fork --kill-child --propagation private bash "$0" "$@"

HERE=$(dirname "$(realpath "$0")")
WORK=$(realpath "$1")
PYTHON_PREFIX=$("$VENV/bin/python" -c 'import sys; print(sys.base_prefix)')

ip link set lo up
ip addr add 192.0.2.1/32 dev lo
hostname oracle

# The new root is in memory and has an empty /run. Of the host's files, only WORK is writable.
mkdir "$WORK/root"
mount -t tmpfs root "$WORK/root"
cd "$WORK/root"
mkdir -p proc sys dev run tmp etc out old var/log var/lib/kubelet
ln -s /run var/run
for path in /usr /bin /sbin /lib /lib64 "$(dirname "$KUBE_BIN")" "$(dirname "$ETCD_BIN")" "$VENV" "$HERE" "$PYTHON_PREFIX"; do
  [ -d "$path" ] || continue
  mkdir -p ".$path"
  mount -o bind,ro "$path" ".$path"
done
mount --bind "$WORK" out

for name in null zero urandom; do
  touch dev/$name
  mount --bind /dev/$name dev/$name
done
touch dev/kmsg etc/resolv.conf
cp /etc/os-release /etc/ld.so.cache etc
printf '%032d\n' 1 >etc/machine-id
echo '127.0.0.1 localhost oracle' >etc/hosts
echo root:x:0:0::/tmp:/bin/sh >etc/passwd

# The kernel's settings are read-only. Plain files supply the values that the kubelet requires.
mount -t proc proc proc
mount -o bind,ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys
for path in $(awk '$2 ~ "^/sys/fs/cgroup" {print $2}' /proc/mounts); do
  mount -o bind,ro "$path" ".$path"
done
for pair in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
  kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
  file=$(mktemp -p tmp)
  echo "${pair#*=}" >"$file"
  mount -o bind,ro "$file" "proc/sys/${pair%=*}"
done

mount -t tmpfs kubelet var/lib/kubelet
pivot_root . old
cd /tmp
umount -l /old
mount --make-shared /var/lib/kubelet # Otherwise the kubelet tries it itself. The mount has no peers.
if grep -E '^\S+ /(proc/)?sys\S* \S+ rw' /proc/mounts; then
  echo 'error: these mounts are still writable, so the kubelet was not started' >&2
  exit 2
fi

# No capabilities from here on. When this process exits, the kernel kills the rest of the namespace.
exec setpriv --no-new-privs --bounding-set -all --inh-caps -all \
  env -i PATH=/usr/bin:/usr/sbin KUBE_BIN="$KUBE_BIN" ETCD_BIN="$ETCD_BIN" "$VENV/bin/python" -B "$HERE/play.py"
