//! The system packages that tasks need, with their names in each distribution.

/// A package that provides a program.
struct Package {
    /// Name in Debian and Ubuntu, by which the tasks refer to the package.
    apt: &'static str,
    /// Name in Fedora.
    dnf: &'static str,
    /// A program whose presence makes the package unnecessary.
    program: &'static str,
}

const fn package(apt: &'static str, dnf: &'static str, program: &'static str) -> Package {
    Package { apt, dnf, program }
}

/// A package that is not listed can be obtained only with apt.
const PACKAGES: &[Package] = &[
    package("bash", "bash", "bash"),
    package("binutils", "binutils", "readelf"),
    package("bsdutils", "util-linux-script", "script"),
    package("buildah", "buildah", "buildah"),
    package("busybox", "busybox", "busybox"),
    package("chromium", "chromium", "chromium"),
    package("curl", "curl", "curl"),
    package("device-tree-compiler", "dtc", "dtc"),
    package("dnsmasq-base", "dnsmasq", "dnsmasq"),
    package("dpkg", "dpkg", "dpkg-deb"),
    package("e2fsprogs", "e2fsprogs", "mkfs.ext4"),
    package("g++", "gcc-c++", "c++"),
    package("gcc-aarch64-linux-gnu", "gcc-aarch64-linux-gnu", "aarch64-linux-gnu-gcc"),
    package("gcc-riscv64-linux-gnu", "gcc-riscv64-linux-gnu", "riscv64-linux-gnu-gcc"),
    package("iproute2", "iproute", "ip"),
    package("iptables", "iptables-nft", "iptables"),
    package("kmod", "kmod", "depmod"),
    package("make", "make", "make"),
    package("mosquitto", "mosquitto", "mosquitto"),
    package("mosquitto-clients", "mosquitto", "mosquitto_sub"),
    package("mount", "util-linux", "mount"),
    package("mtools", "mtools", "mformat"),
    package("nodejs", "nodejs", "node"),
    package("openssl", "openssl", "openssl"),
    package("procps", "util-linux", "kill"),
    package("python3", "python3", "python3"),
    package("qemu-system-arm", "qemu-system-arm", "qemu-system-arm"),
    package("qemu-system-misc", "qemu-system-riscv", "qemu-system-riscv32"),
    package("skopeo", "skopeo", "skopeo"),
    package("systemd", "systemd", "systemd-analyze"),
    package("tinyproxy-bin", "tinyproxy", "tinyproxy"),
    package("tmux", "tmux", "tmux"),
    package("u-boot-tools", "uboot-tools", "mkimage"),
    package("util-linux", "util-linux", "unshare"),
];

/// Returns the name in Fedora of a Debian package.
pub(super) fn in_fedora(name: &str) -> Option<&'static str> {
    find(name).map(|package| package.dnf)
}

/// Returns a program that a Debian package provides.
pub(super) fn program(name: &str) -> Option<&'static str> {
    find(name).map(|package| package.program)
}

fn find(name: &str) -> Option<&'static Package> {
    PACKAGES.iter().find(|package| package.apt == name)
}
