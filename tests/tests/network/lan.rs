//! A LAN between the node and a second host, and pods that use broadcast and multicast on it.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::os::fd::{AsRawFd as _, FromRawFd as _};
use std::time::{Duration, Instant};

use husk_prerequisites::built;
use husk_test_support::hosts::{Host, check, ip};
use husk_test_support::peers::STUCK;
use husk_test_support::site::pod;

/// A pair of veth devices with the subnet 10.N.0.0/24. The node has the address 1 and the other host 2. The node's
/// interface is `lanN`, and it has no default route.
pub(crate) struct Lan {
    far: Host,
    /// The index of the other host's interface.
    index: u32,
}

impl Lan {
    pub(crate) fn new(number: u8) -> Self {
        // Duplicate address detection would delay IPv6.
        let skip_detection = || fs::write("/proc/sys/net/ipv6/conf/default/accept_dad", "0").expect("written");
        skip_detection();

        let far = Host::isolated();
        let index = far.enter(|| {
            skip_detection();
            ip(&format!("link add name far type veth peer name lan{number} netns {}", std::process::id()));
            ip(&format!("address add 10.{number}.0.2/24 dev far"));
            ip("link set far up");
            ip("route add default dev far");
            // SAFETY: the name ends with a null byte.
            unsafe { libc::if_nametoindex(c"far".as_ptr()) }
        });

        ip(&format!("address add 10.{number}.0.1/24 dev lan{number}"));
        ip(&format!("link set lan{number} up"));
        Self { far, index }
    }

    /// Returns a socket of the other host that may send broadcasts.
    pub(crate) fn bind(&self, address: &str) -> Peer {
        let socket = self.far.enter(|| UdpSocket::bind(address).expect("bound"));
        socket.set_broadcast(true).expect("an option");
        Peer(socket)
    }

    /// Returns a socket of the other host that is a member of a group, which is given with its port.
    pub(crate) fn join(&self, group: &str) -> Peer {
        let group: SocketAddr = group.parse().expect("an address");
        let peer = self.bind(&format!("{}:{}", if group.is_ipv4() { "0.0.0.0" } else { "[::]" }, group.port()));

        let joined = match group.ip() {
            IpAddr::V4(ip) => peer.0.join_multicast_v4(&ip, &Ipv4Addr::UNSPECIFIED),
            IpAddr::V6(ip) => peer.0.join_multicast_v6(&ip, self.index),
        };
        joined.expect("joined");
        peer
    }
}

/// A native UDP socket.
pub(crate) struct Peer(pub(crate) UdpSocket);

impl Peer {
    /// Binds an IPv4 port of the node with `SO_REUSEADDR`, as Avahi does.
    pub(crate) fn sharing(port: u16) -> Self {
        let any = libc::in_addr { s_addr: 0 };
        let address = libc::sockaddr_in {
            sin_family: libc::AF_INET as _,
            sin_port: port.to_be(),
            sin_addr: any,
            sin_zero: [0; 8],
        };
        let on: libc::c_int = 1;

        // SAFETY: the socket owns the new descriptor, and each pointer has the length of its value.
        unsafe {
            let socket = UdpSocket::from_raw_fd(libc::socket(libc::AF_INET, libc::SOCK_DGRAM | libc::SOCK_CLOEXEC, 0));
            let fd = socket.as_raw_fd();
            check(libc::setsockopt(fd, libc::SOL_SOCKET, libc::SO_REUSEADDR, (&raw const on).cast(), 4));
            check(libc::bind(fd, (&raw const address).cast(), size_of_val(&address) as _));
            Self(socket)
        }
    }

    pub(crate) fn send(&self, text: &str, to: impl ToString) {
        self.0.send_to(text.as_bytes(), to.to_string()).expect("sent");
    }

    /// Waits for a datagram with this text, and returns its sender.
    #[track_caller]
    pub(crate) fn expect(&self, text: &str) -> SocketAddr {
        self.receive(text, STUCK).unwrap_or_else(|| panic!("no {text:?} arrived"))
    }

    /// Repeats a request until the response arrives, and returns the sender of that.
    #[track_caller]
    pub(crate) fn ask(&self, request: &str, to: &str, response: &str) -> SocketAddr {
        const INTERVAL: Duration = Duration::from_millis(200);
        let mut attempts = (0..STUCK.as_millis() / INTERVAL.as_millis()).map(|_| {
            // IPv6 has no source address until the link is up.
            let _ = self.0.send_to(request.as_bytes(), to);
            self.receive(response, INTERVAL)
        });
        attempts.find_map(|sender| sender).unwrap_or_else(|| panic!("no {response:?} for {request:?} to {to}"))
    }

    /// Returns the sender of the next datagram with this text, if one arrives in time.
    pub(crate) fn receive(&self, text: &str, timeout: Duration) -> Option<SocketAddr> {
        let started = Instant::now();
        let mut buffer = [0; 512];
        self.0.set_read_timeout(Some(timeout)).expect("a timeout");

        loop {
            let (length, sender) = self.0.recv_from(&mut buffer).ok()?;
            if buffer[..length] == *text.as_bytes() {
                return Some(sender);
            }
            if started.elapsed() > STUCK {
                return None;
            }
        }
    }
}

/// The way in which a pod is attached to the node's network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    PodNetwork,
    HostPort(u16),
    HostNetwork,
}

/// Returns a pod that runs `udp-peer` of the guest `p3-tool`. An empty grant omits the annotation.
pub(crate) fn udp_peer(name: &str, mode: Mode, grant: &str, arguments: &str) -> String {
    let annotations = if grant.is_empty() { String::new() } else { format!("husk.dev/udp: {grant:?}") };
    let spec = format!("terminationGracePeriodSeconds: 0, hostNetwork: {}", mode == Mode::HostNetwork);
    let ports = match mode {
        Mode::HostPort(port) => format!("{{containerPort: {port}, hostPort: {port}, protocol: UDP}}"),
        Mode::PodNetwork | Mode::HostNetwork => String::new(),
    };

    let image = built::guest("p3-tool.wasm");
    let container = format!("image: {}, args: ['udp-peer {arguments}'], ports: [{ports}]", image.display());
    pod(&format!("{name}, annotations: {{{annotations}}}"), name, &spec, &container)
}
