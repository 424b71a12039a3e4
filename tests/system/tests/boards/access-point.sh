#!/bin/busybox sh
# Runs before Husk in the Wi-Fi tests. It moves the second simulated radio and the Ethernet interface into another network
# namespace, where they form an access point. The board can then reach the emulator's network only through Wi-Fi.
set -e
export PATH=/bin:/sbin
busybox mount -t proc proc /proc
busybox --install -s /bin
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
for module in $(cat /lib/modules/order /lib/modules/order.wifi /lib/modules/order.bridge); do
    # Some modules are in several of the lists.
    insmod "/lib/modules/$module" 2>/dev/null || true
done

unshare -n sleep 1000000 &
holder=$!
while [ "$(readlink /proc/$holder/ns/net)" = "$(readlink /proc/1/ns/net)" ]; do sleep 0.1; done
iw phy phy1 set netns $holder
ip link set eth0 netns $holder

cat > /hostapd.conf <<'END'
interface=wlan1
bridge=br0
ssid=Halle 3 "Süd"
channel=1
wpa=2
wpa_key_mgmt=WPA-PSK
rsn_pairwise=CCMP
wpa_passphrase=pump "#3" \ room
END
nsenter -t $holder -n sh -ec '
    brctl addbr br0
    brctl addif br0 eth0
    ip link set eth0 up
    ip link set br0 up
    exec hostapd /hostapd.conf' &
exec /init
