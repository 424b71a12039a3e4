//! Hosts in network namespaces, and links between them that can delay and drop packets.
//!
//! A link is a pair of TUN devices between which this process copies packets, because some kernels lack netem.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::process::Command;
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use husk_prerequisites::{NAT, TUN, find_program};

use crate::namespace::NODE;

/// The address of the host on which the control plane, the relay and the test run.
pub const CLUSTER: &str = NODE;
/// The address of every device behind NAT.
pub const PRIVATE: &str = "192.168.1.10";
const TUN_DEVICE: &str = "/dev/net/tun";

/// Returns whether links can be created, or reports the current test as skipped.
pub fn has_tun() -> bool {
    TUN.check(File::options().read(true).write(true).open(TUN_DEVICE).is_ok())
}

/// Returns whether routers can be created, or reports the current test as skipped.
pub fn has_nat() -> bool {
    NAT.check(Host::isolated().enter(masquerade))
}

/// Returns the public address of the site with this number.
pub fn public_address(site: u8) -> String {
    format!("203.0.113.{site}")
}

/// A network namespace.
pub struct Host(File);

impl Host {
    /// Creates a host with a public address, and returns it with its link to the cluster.
    pub fn public(site: u8) -> (Self, Link) {
        let (host, address, name) = (Self::isolated(), public_address(site), format!("site{site}"));
        let link = Link::between(tun(&name), host.enter(|| tun("wan")));
        ip(&format!("route add {address} dev {name} src {CLUSTER}"));
        host.connect("wan", &address);
        (host, link)
    }

    /// Creates a host with the address [`PRIVATE`] behind a router, and returns it with the router's link to the cluster.
    pub fn behind_nat(site: u8) -> (Self, Link) {
        let (host, (router, link)) = (Self::isolated(), Self::public(site));
        // The router's namespace lasts as long as its TUN devices are open.
        Link::between(router.enter(|| tun("lan")), host.enter(|| tun("lan")));
        router.enter(|| {
            ip(&format!("route add {PRIVATE} dev lan"));
            fs::write("/proc/sys/net/ipv4/ip_forward", "1").expect("forwarding is enabled");
            assert!(masquerade(), "iptables failed");
        });
        host.connect("lan", PRIVATE);
        (host, link)
    }

    /// Runs a closure on this host. The sockets and processes that it creates stay there.
    pub fn enter<T>(&self, run: impl FnOnce() -> T) -> T {
        let previous = Self::current();
        self.switch();
        let result = run();
        previous.switch();
        result
    }

    /// Creates a host that has only a loopback interface.
    pub fn isolated() -> Self {
        let create = || {
            // SAFETY: The call takes no pointers, and affects only this thread.
            check(unsafe { libc::unshare(libc::CLONE_NEWNET) });
            ip("link set lo up");
            Self::current()
        };
        thread::spawn(create).join().expect("a namespace")
    }

    fn current() -> Self {
        Self(File::open("/proc/thread-self/ns/net").expect("a namespace"))
    }

    fn switch(&self) {
        // SAFETY: The descriptor is open, and the call affects only this thread.
        check(unsafe { libc::setns(self.0.as_raw_fd(), libc::CLONE_NEWNET) });
    }

    /// Gives an interface an address and the default route.
    pub fn connect(&self, interface: &str, address: &str) {
        self.enter(|| {
            ip(&format!("address add {address} dev {interface}"));
            ip(&format!("route add default dev {interface}"));
        });
    }
}

/// A link, which lasts until the process ends. It starts without delay and loss.
#[derive(Clone, Default)]
pub struct Link(Arc<Mutex<Conditions>>);

#[derive(Default)]
struct Conditions {
    delay: Duration,
    loss_percent: u64,
    /// The state of the random number generator.
    random: u64,
    lost: usize,
    /// The rate of each direction, or 0 for no limit.
    bytes_per_second: u32,
    longest_queue: Duration,
}

impl Link {
    /// Delays the packets in each direction, and drops a share of them.
    pub fn impair(&self, delay: Duration, loss_percent: u64) {
        let mut conditions = self.0.lock().expect("no panic");
        (conditions.delay, conditions.loss_percent) = (delay, loss_percent);
    }

    /// Limits each direction to a rate, behind a queue that never drops a packet.
    pub fn limit(&self, bits_per_second: u32) {
        self.0.lock().expect("no panic").bytes_per_second = bits_per_second / 8;
    }

    /// Returns the greatest number of bytes that have been in a queue.
    pub fn longest_queue(&self) -> u64 {
        let conditions = self.0.lock().expect("no panic");
        (conditions.longest_queue * conditions.bytes_per_second).as_secs()
    }

    /// Drops all packets without an error.
    pub fn cut(&self) {
        self.impair(Duration::ZERO, 100);
    }

    /// Delivers all packets again, without delay.
    pub fn restore(&self) {
        self.impair(Duration::ZERO, 0);
    }

    /// Returns the number of packets that have been dropped.
    pub fn lost(&self) -> usize {
        self.0.lock().expect("no panic").lost
    }

    fn between(first: File, second: File) -> Self {
        let (link, first, second) = (Self::default(), Arc::new(first), Arc::new(second));
        link.forward(first.clone(), second.clone());
        link.forward(second, first);
        link
    }

    fn forward(&self, from: Arc<File>, to: Arc<File>) {
        let (link, (sender, in_transit)) = (self.clone(), mpsc::channel::<(Instant, Vec<u8>)>());
        thread::spawn(move || {
            let mut packet = [0; 2048];
            let mut busy_until = Instant::now();
            while let Ok(length) = from.as_ref().read(&mut packet) {
                if let Some(delay) = link.next_delay() {
                    busy_until = link.enqueue(length, busy_until);
                    sender.send((busy_until + delay, packet[..length].to_vec())).expect("a receiver");
                }
            }
        });
        thread::spawn(move || {
            for (due, packet) in in_transit {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                // A packet that the kernel rejects is lost.
                let _ = to.as_ref().write(&packet);
            }
        });
    }

    /// Returns the time at which a packet has been transmitted, behind those that take until `busy_until`.
    fn enqueue(&self, bytes: usize, busy_until: Instant) -> Instant {
        let mut conditions = self.0.lock().expect("no panic");
        let duration = Duration::from_secs(bytes as u64).checked_div(conditions.bytes_per_second).unwrap_or_default();

        let now = Instant::now();
        let end = busy_until.max(now) + duration;
        conditions.longest_queue = conditions.longest_queue.max(end - now);
        end
    }

    /// Returns the delay of the next packet, or `None` if it is lost.
    fn next_delay(&self) -> Option<Duration> {
        let mut conditions = self.0.lock().expect("no panic");
        conditions.random = conditions.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let is_lost = (conditions.random >> 33) % 100 < conditions.loss_percent;
        conditions.lost += usize::from(is_lost);
        (!is_lost).then_some(conditions.delay)
    }
}

/// Creates a TUN device on the current host and brings it up.
fn tun(name: &str) -> File {
    let file = File::options().read(true).write(true).open(TUN_DEVICE).expect("a TUN device");
    // SAFETY: All zeroes are a valid `ifreq`.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(name.bytes()) {
        *to = libc::c_char::from_ne_bytes([from]);
    }
    request.ifr_ifru.ifru_flags = (libc::IFF_TUN | libc::IFF_NO_PI).try_into().expect("16 bits");
    // SAFETY: `TUNSETIFF` reads and writes one `ifreq`.
    check(unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, &raw mut request) });
    ip(&format!("link set {name} up"));
    file
}

/// Enables NAT for packets that leave the current host through `wan`. Returns whether that succeeded.
fn masquerade() -> bool {
    let (Some(program), Ok(dir)) = (find_program("iptables"), tempfile::tempdir()) else { return false };
    let mut iptables = Command::new(program);
    // The default lock file is writable only by the machine's root.
    iptables.env("XTABLES_LOCKFILE", dir.path().join("lock"));
    iptables.args("-t nat -A POSTROUTING -o wan -j MASQUERADE".split(' '));
    iptables.status().is_ok_and(|status| status.success())
}

/// Runs `ip` on the current host.
pub fn ip(arguments: &str) {
    let status = Command::new("ip").args(arguments.split(' ')).status();
    assert!(status.expect("ip starts").success(), "ip {arguments}");
}

/// Asserts that a system call has succeeded.
#[track_caller]
pub fn check(result: libc::c_int) {
    assert!(result == 0, "{}", io::Error::last_os_error());
}
