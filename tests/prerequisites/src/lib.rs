//! Reports tests that cannot run on this machine as skipped.
//!
//! Rust's test harness cannot skip a test at run time: a test that returns early passes. A test that needs a program or
//! a privilege therefore calls [`Prerequisite::check`] first, and returns if that is false. The call writes a line to
//! standard error, from which `cargo xtask test` counts the test as skipped. Under `CI=true` the call panics instead.
//!
//! Under `cargo xtask test --quick`, most checks are false on every machine, and leave the test to `--rest`.

#![forbid(unsafe_code)]

pub mod built;
pub mod kubectl;
mod programs;
pub mod pymodbus;
pub mod python_client;
pub mod rotel;

use std::io::Write as _;
use std::{env, io, thread};

pub use programs::{cache_dir, find_program, registry};

/// Start of the line that reports a skip: `SKIPPED <test>: <reason>`.
const MARKER: &str = "SKIPPED ";

/// Environment variable that `cargo xtask test --quick` sets.
pub const QUICK_VARIABLE: &str = "HUSK_QUICK_TESTS";
/// The reason with which a test reports that it is left to `cargo xtask test --rest`.
pub const DEFERRED: &str = "needs more than Rust and kubectl";
/// Names of the prerequisites that come with Linux, Rust or the checkout, or that `--quick` fetches.
const BASIC: [&str; 6] = [KUBECTL.name, NEXTEST.name, CLIPPY.name, GIT.name, SHARED_MEMORY.name, "Landlock"];

/// A program or a privilege that some tests need.
#[derive(Clone, Copy, Debug)]
pub struct Prerequisite {
    /// Name of the program or privilege.
    pub name: &'static str,
    /// Instruction for obtaining it.
    pub remedy: &'static str,
}

const RUN_SETUP: &str = "run `cargo xtask setup`";

/// A `kubectl` that supports `exec` and `attach` over WebSocket.
pub const KUBECTL: Prerequisite = Prerequisite { name: "kubectl 1.30 or newer", remedy: RUN_SETUP };
/// The Kubernetes client for Python, in the virtual environment that `cargo xtask setup` creates.
pub const PYTHON_CLIENT: Prerequisite = Prerequisite { name: "the Kubernetes client for Python", remedy: RUN_SETUP };
/// The Modbus library for Python, in the virtual environment that `cargo xtask setup` creates.
pub const PYMODBUS: Prerequisite = Prerequisite { name: "pymodbus", remedy: RUN_SETUP };
/// The programs of a Kubernetes control plane.
pub const CONTROL_PLANE: Prerequisite = Prerequisite { name: "etcd and the Kubernetes servers", remedy: RUN_SETUP };
/// The package manager for Kubernetes.
pub const HELM: Prerequisite = Prerequisite { name: "helm", remedy: "run `cargo xtask test clients`" };
/// The terminal user interface for Kubernetes.
pub const K9S: Prerequisite = Prerequisite { name: "k9s", remedy: "run `cargo xtask test clients`" };
/// The client that pushes files to a registry as OCI artifacts.
pub const ORAS: Prerequisite = Prerequisite { name: "oras", remedy: "run `cargo xtask test clients`" };
/// The monitoring server.
pub const PROMETHEUS: Prerequisite = Prerequisite { name: "prometheus", remedy: "run `cargo xtask test --shard slow`" };
/// The OpenTelemetry collector.
pub const ROTEL: Prerequisite = Prerequisite { name: "Rotel", remedy: "run `cargo xtask test --shard slow`" };
/// The image builder.
pub const BUILDAH: Prerequisite = Prerequisite { name: "buildah", remedy: "run `cargo xtask test clients`" };
/// The program that copies and converts images.
pub const SKOPEO: Prerequisite = Prerequisite { name: "skopeo", remedy: "run `cargo xtask test clients`" };
/// The browser and the programs that control it.
pub const BROWSER: Prerequisite =
    Prerequisite { name: "Chromium, Node.js and Playwright", remedy: "run `cargo xtask test browser`" };
/// The guests that contain C code.
pub const C_GUESTS: Prerequisite =
    Prerequisite { name: "a C compiler for Wasm", remedy: "install one and run `cargo xtask guests`" };
/// The version control system.
pub const GIT: Prerequisite = Prerequisite { name: "git", remedy: "install it" };
/// The programs that `husk bundle build --native` runs.
pub const CLANG: Prerequisite = Prerequisite { name: "clang and ld.lld", remedy: "install both" };
/// The terminal multiplexer.
pub const TMUX: Prerequisite = Prerequisite { name: "tmux", remedy: RUN_SETUP };
/// The registry of the Distribution project.
pub const REGISTRY: Prerequisite = Prerequisite { name: "docker-registry", remedy: RUN_SETUP };
/// The HTTP client.
pub const CURL: Prerequisite = Prerequisite { name: "curl", remedy: RUN_SETUP };
/// The shell and commands that the toolbox is compared with.
pub const BUSYBOX: Prerequisite = Prerequisite { name: "busybox", remedy: RUN_SETUP };
/// The shell that the toolbox is compared with when it is called as `bash`.
pub const BASH: Prerequisite = Prerequisite { name: "bash", remedy: RUN_SETUP };
/// The JavaScript runtime whose atomic instructions are compared with Husk's.
pub const NODE: Prerequisite = Prerequisite { name: "Node.js", remedy: RUN_SETUP };
/// The time zone database in `/usr/share/zoneinfo`.
pub const TZDATA: Prerequisite = Prerequisite { name: "tzdata", remedy: RUN_SETUP };
/// The DNS server.
pub const DNSMASQ: Prerequisite = Prerequisite { name: "dnsmasq", remedy: RUN_SETUP };
/// The time server.
pub const CHRONY: Prerequisite = Prerequisite { name: "chrony", remedy: RUN_SETUP };
/// An HTTP proxy.
pub const TINYPROXY: Prerequisite = Prerequisite { name: "tinyproxy", remedy: RUN_SETUP };
/// The MQTT broker and its clients.
pub const MOSQUITTO: Prerequisite = Prerequisite { name: "mosquitto", remedy: RUN_SETUP };
/// The command-line tool of OpenSSL.
pub const OPENSSL: Prerequisite = Prerequisite { name: "openssl", remedy: RUN_SETUP };
/// The program that verifies systemd units.
pub const SYSTEMD_ANALYZE: Prerequisite = Prerequisite { name: "systemd-analyze", remedy: RUN_SETUP };
/// The test runner that `cargo xtask test` uses.
pub const NEXTEST: Prerequisite = Prerequisite { name: "cargo-nextest", remedy: RUN_SETUP };
/// The linter with which `cargo xtask` compiles.
pub const CLIPPY: Prerequisite = Prerequisite { name: "Clippy", remedy: "run `rustup component add clippy`" };
/// The privilege to change the owner of a file and to act as another user.
pub const ROOT: Prerequisite = Prerequisite { name: "root", remedy: "run the tests as root" };
/// The privilege to mount a tmpfs.
pub const MOUNTS: Prerequisite =
    Prerequisite { name: "permission to mount", remedy: "run the tests as root, with CAP_SYS_ADMIN" };
/// An ext4 file system on a loop device.
pub const LOOP_DEVICE: Prerequisite =
    Prerequisite { name: "a loop device with ext4", remedy: "run `cargo xtask setup` and the tests as root" };
/// A mount namespace created by `unshare --map-root-user --mount`.
pub const MOUNT_NAMESPACE: Prerequisite =
    Prerequisite { name: "a mount namespace", remedy: "enable user namespaces, or run the tests as root" };
/// A network namespace created by `unshare --map-root-user --net`, and `ip` to configure it.
pub const NETWORK_NAMESPACE: Prerequisite =
    Prerequisite { name: "a network namespace", remedy: "run `cargo xtask setup` and enable user namespaces" };
/// The device with which TUN interfaces are created.
pub const TUN: Prerequisite =
    Prerequisite { name: "access to /dev/net/tun", remedy: "load the module tun, or run the tests as root" };
/// `iptables`, and a kernel with the target `MASQUERADE`.
pub const NAT: Prerequisite = Prerequisite { name: "iptables with NAT", remedy: RUN_SETUP };
/// A writable tmpfs at `/dev/shm`.
pub const SHARED_MEMORY: Prerequisite = Prerequisite { name: "a tmpfs at /dev/shm", remedy: "mount one there" };
/// A temporary directory that is not in memory.
pub const TEMP_DIR_ON_DISK: Prerequisite =
    Prerequisite { name: "a temporary directory on a disk", remedy: "set TMPDIR to one" };

impl Prerequisite {
    /// Returns whether the test may use the prerequisite, and otherwise reports it as [missing](Self::missing).
    #[track_caller]
    pub fn check(self, is_available: bool) -> bool {
        let is_usable = is_available && !self.is_deferred();
        if !is_usable {
            self.missing();
        }
        is_usable
    }

    /// Returns `found` if the test may use the prerequisite, and otherwise reports it as [missing](Self::missing).
    #[track_caller]
    pub fn check_some<T>(self, found: Option<T>) -> Option<T> {
        if self.check(found.is_some()) { found } else { None }
    }

    fn is_deferred(self) -> bool {
        env::var_os(QUICK_VARIABLE).is_some() && !BASIC.contains(&self.name)
    }

    /// Reports the current test as skipped. The test may go on to check the part that does not need the prerequisite.
    ///
    /// # Panics
    ///
    /// Panics under `CI=true`.
    #[track_caller]
    pub fn missing(self) {
        if self.is_deferred() {
            return report(DEFERRED);
        }

        let reason = format!("needs {}; {}", self.name, self.remedy);
        assert!(!is_ci(), "a missing prerequisite is a failure under CI=true: this test {reason}");
        report(&reason);
    }
}

/// Reports the current test as skipped because it does not apply to the board under test.
///
/// This is not a failure under `CI=true`, because no change to the machine would make the test apply.
pub fn not_applicable(reason: &str) {
    report(&format!("not applicable: {reason}"));
}

/// Returns whether the environment variable `CI` is `true` or `1`.
pub fn is_ci() -> bool {
    env::var("CI").is_ok_and(|value| value.eq_ignore_ascii_case("true") || value == "1")
}

/// Returns the reason of each skip that a test reported on its standard error, without duplicates.
pub fn skip_reasons(stderr: &str) -> Vec<&str> {
    let mut reasons: Vec<&str> =
        stderr.lines().filter_map(|line| Some(line.strip_prefix(MARKER)?.split_once(": ")?.1)).collect();
    reasons.sort_unstable();
    reasons.dedup();
    reasons
}

fn report(reason: &str) {
    // The leading newline ends any partial line of other output.
    let line = format!("\n{MARKER}{}: {reason}\n", thread::current().name().unwrap_or("test"));
    // `cargo test` captures `eprintln!` and discards it when the test passes; it does not capture this write.
    io::stderr().write_all(line.as_bytes()).expect("standard error is writable");
}
