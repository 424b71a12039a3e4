//! A board in namespaces, whose interface `eth0` is connected to the interface `lan` of the test.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use husk_test_support::wait::Wait;
use tempfile::{NamedTempFile, TempDir};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const MAC: &str = "02:00:00:00:00:07";
/// The address that the server leases unless a test changes it.
pub(crate) const ADDRESS: &str = "10.7.0.7/24";

/// Builds a root directory around the binary `$0`, and starts that as process 1.
const BOOT: &str = r#"set -e
mkdir -p dev etc usr lib lib64; touch init; mount --bind "$0" init
for dir in usr lib lib64; do [ ! -e /$dir ] || mount --rbind /$dir $dir; done
mount -t tmpfs tmpfs dev; mount -t tmpfs tmpfs etc; mkdir etc/husk
for name in null zero urandom; do touch dev/$name; mount --bind /dev/$name dev/$name; done
echo '{hostname: b, data: {device: /none, waitSeconds: 0}, network: {address: dhcp, interface: eth0}}' >etc/husk/board.yaml
echo 'staticPodPath: /data/pods' >etc/husk/config.yaml
exec env -i "$(command -v chroot)" . /init"#;

/// Runs a shell script, asserts that it succeeds and returns its standard output.
pub(crate) fn sh(script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).env("PATH", search_path()).output().expect("sh starts");
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn search_path() -> String {
    format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_default())
}

/// Creates both ends of the cable in the test's namespace, unless they exist.
pub(crate) fn create_link() {
    sh(&format!(
        "ip link show lan && exit
         ip link add lan type veth peer eth0 address {MAC}; ip link set lan up; ip link set eth0 up
         ip address add 10.7.0.1/24 dev lan; ip route add 255.255.255.255 dev lan
         ip neighbour add 10.7.0.7 lladdr {MAC} dev lan"
    ));
}

/// A board, whose root directory is also its data partition.
pub(crate) struct Board {
    root: TempDir,
    console: NamedTempFile,
    unshare: Option<Child>,
}

impl Board {
    /// Creates a board in a directory and boots it.
    pub(crate) fn boot_in(parent: &Path) -> Self {
        let root = tempfile::tempdir_in(parent).expect("a directory");
        // A user namespace cannot mount a disk, so init mounts a tmpfs instead. On top of the root, that is invisible.
        symlink("/", root.path().join("data")).expect("a symlink");

        let mut board = Self { root, console: NamedTempFile::new().expect("a file"), unshare: None };
        board.power_on();
        board
    }

    pub(crate) fn boot() -> Self {
        Self::boot_in(&std::env::temp_dir())
    }

    /// Returns a path on the data partition.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    pub(crate) fn power_on(&mut self) {
        let mut unshare = Command::new("unshare");
        unshare.args(["--net", "--mount", "--uts", "--pid", "--fork", "--kill-child", "sh", "-c", BOOT]);
        unshare
            .arg(husk_test_support::husk::command().get_program())
            .current_dir(&self.root)
            .env("PATH", search_path());
        unshare.stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(&self.console).expect("a file"));
        self.unshare = Some(unshare.spawn().expect("unshare starts"));

        self.wait_for_console("init: husk");
        create_link();
        sh(&format!("ip link set eth0 netns {}", self.pid()));
    }

    /// Kills all processes of the board, and removes its link.
    pub(crate) fn cut(&mut self) {
        // `unshare` exits after process 1, which exits after all others.
        let pid = self.pid();
        sh(&format!("ip link delete lan; kill -KILL $(pgrep -P {pid})"));
        self.unshare.take().expect("it is on").wait().expect("a status");
    }

    fn pid(&self) -> u32 {
        self.unshare.as_ref().expect("it is on").id()
    }

    /// Runs a command in the board's network namespace.
    pub(crate) fn run(&self, command: &str) -> String {
        sh(&format!("nsenter --net --target {} {command}", self.pid()))
    }

    /// Returns the kernel's IPv4 addresses and routes, as `ip` prints them.
    pub(crate) fn network(&self) -> String {
        self.run("sh -c 'ip -4 address show eth0; ip route'")
    }

    /// Returns the console output since the board was powered on.
    pub(crate) fn console(&self) -> String {
        fs::read_to_string(&self.console).expect("a file")
    }

    pub(crate) fn wait_for_console(&self, wanted: &str) {
        self.until(wanted, || self.console().contains(wanted));
    }

    pub(crate) fn wait_for_network(&self, wanted: &str) {
        self.until(wanted, || self.network().contains(wanted));
    }

    /// Waits until both blocks of the lease file have an address, which is all zeros without a lease.
    pub(crate) fn wait_for_saved(&self, ip: [u8; 4]) {
        self.until("the lease is saved", || {
            let file = fs::read(self.path("lease-eth0")).unwrap_or_default();
            file.len() == 8192 && file.chunks(4096).all(|block| block[64..68] == ip)
        });
    }

    /// Polls until a condition holds. Panics on timeout.
    pub(crate) fn until(&self, what: &str, condition: impl Fn() -> bool) {
        let met = Wait::DEFAULT.interval(POLL_INTERVAL).try_until(|| condition().then_some(()));
        assert!(met.is_some(), "timed out waiting for: {what}\n{}", self.console());
    }
}

impl Drop for Board {
    fn drop(&mut self) {
        if let Some(mut unshare) = self.unshare.take() {
            let _ = unshare.kill();
            let _ = unshare.wait();
        }
    }
}
