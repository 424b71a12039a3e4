//! Pod networking: the addresses that guests may bind and connect to (NET-01).
//!
//! Each pod has its own loopback address. Binding `0.0.0.0`, `[::]`, `127.0.0.1` or `[::1]`, or connecting to
//! localhost, uses that address instead. Two pods can therefore both use port 8080, and neither sees the other's
//! localhost. Other pods are reachable at their addresses.
//!
//! If the agent is not root and cannot bind a port below 1024, another port on the pod's address is bound instead. This
//! is transparent to guests, and the agent finds the real port with [`Container::locate`](crate::Container::locate).
//!
//! The rest of the loopback network belongs to the host. A loopback port is reachable only if a guest listens on it, so
//! a host service that listens on all addresses cannot be reached through a pod's address.
//!
//! Names resolve from the pod's own host list. Traffic that leaves the node is denied unless [`Egress`] allows it.

use std::collections::{HashMap, HashSet, VecDeque};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::{Arc, Mutex, PoisonError};

/// Maximum number of remembered UDP peers, to which a guest may reply even if it could not otherwise reach them.
const MAX_PEERS: usize = 256;

/// Policy for traffic from a guest to addresses outside the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Egress {
    /// Deny all such traffic.
    #[default]
    Deny,
    /// Allow all such traffic, and use the host's resolver for names that are not in the pod's host list.
    Allow,
}

/// Transport protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
}

/// Table of the loopback ports that guests may reach. Clones share the table.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ports(Arc<Mutex<HashMap<(Protocol, SocketAddrV4), Listeners>>>);

#[derive(Debug)]
struct Listeners {
    /// The address that is actually bound.
    bound: SocketAddrV4,
    /// Number of listeners. A restarted container may listen before its predecessor's last socket is closed.
    count: usize,
}

impl Ports {
    /// Makes `address` reachable for guests, redirected to `bound`, until the returned guard is dropped.
    pub(crate) fn open(&self, protocol: Protocol, address: SocketAddrV4, bound: SocketAddrV4) -> OpenPort {
        let mut ports = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let listeners = ports.entry((protocol, address)).or_insert(Listeners { bound, count: 0 });
        listeners.bound = bound;
        listeners.count += 1;
        OpenPort { ports: self.clone(), key: (protocol, address) }
    }

    /// Returns the real address of a port, if guests may reach it.
    pub(crate) fn locate(&self, protocol: Protocol, address: SocketAddrV4) -> Option<SocketAddrV4> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&(protocol, address)).map(|listeners| listeners.bound)
    }
}

/// Guard that keeps a port reachable until it is dropped.
#[derive(Debug)]
#[must_use = "the port is closed again when this is dropped"]
pub(crate) struct OpenPort {
    ports: Ports,
    key: (Protocol, SocketAddrV4),
}

impl Drop for OpenPort {
    fn drop(&mut self) {
        let mut ports = self.ports.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(listeners) = ports.get_mut(&self.key) {
            listeners.count -= 1;
            if listeners.count == 0 {
                ports.remove(&self.key);
            }
        }
    }
}

/// The reason why an address cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    /// The address does not belong to the pod.
    NotPodAddress,
    /// No guest listens on the address.
    NoListener,
    /// The egress policy denies the address.
    Denied,
}

/// A pod's view of the network.
#[derive(Clone, Debug)]
pub(crate) struct PodAddress {
    pub(crate) ip: Ipv4Addr,
    pub(crate) hostname: String,
    pub(crate) hosts: Vec<(String, Ipv4Addr)>,
    pub(crate) egress: Egress,
    pub(crate) ports: Ports,
}

impl PodAddress {
    /// Translates an address that the guest wants to bind.
    pub(crate) fn bind(&self, requested: SocketAddr) -> Result<SocketAddr, Refused> {
        match unmapped(requested.ip()) {
            IpAddr::V4(ip) if ip == self.ip || ip.is_unspecified() || ip == Ipv4Addr::LOCALHOST => {
                Ok(self.with_port(requested.port()))
            }
            IpAddr::V6(ip) if ip.is_unspecified() || ip.is_loopback() => Ok(self.with_port(requested.port())),
            _ => Err(Refused::NotPodAddress),
        }
    }

    /// Translates an address that the guest wants to connect or send to, and checks that it is reachable.
    pub(crate) fn remote(&self, protocol: Protocol, requested: SocketAddr) -> Result<SocketAddr, Refused> {
        let ip = match unmapped(requested.ip()) {
            IpAddr::V4(ip) if ip.is_unspecified() || ip == Ipv4Addr::LOCALHOST => self.ip,
            IpAddr::V6(ip) if ip.is_unspecified() || ip.is_loopback() => self.ip,
            IpAddr::V4(ip) => ip,
            // The underlying sockets are IPv4.
            IpAddr::V6(_) => return Err(Refused::Denied),
        };
        let address = SocketAddrV4::new(ip, requested.port());
        match (ip.is_loopback(), self.egress) {
            (true, _) => self.ports.locate(protocol, address).map(SocketAddr::from).ok_or(Refused::NoListener),
            (false, Egress::Allow) => Ok(address.into()),
            (false, Egress::Deny) => Err(Refused::Denied),
        }
    }

    /// Resolves localhost, the pod's hostname, or a name in the pod's host list.
    pub(crate) fn resolve(&self, name: &str) -> Option<Ipv4Addr> {
        let name = name.trim_end_matches('.');
        let name_matches = |other: &str| name.eq_ignore_ascii_case(other.trim_end_matches('.'));
        if name_matches("localhost") || (!self.hostname.is_empty() && name_matches(&self.hostname)) {
            return Some(self.ip);
        }
        self.hosts.iter().find(|(host, _)| name_matches(host)).map(|(_, ip)| *ip)
    }

    fn with_port(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.ip.into(), port)
    }
}

/// Socket state of one instance, keyed by resource table handle.
pub(crate) struct PodNet {
    pub(crate) address: Arc<PodAddress>,
    /// Sockets that the guest created as IPv6. The underlying sockets are IPv4, like the pod's address.
    pub(crate) as_v6: HashSet<u32>,
    /// Ports that the guest has opened.
    pub(crate) open: HashMap<u32, OpenPort>,
    /// The port that the guest requested, for sockets that are bound to a substitute.
    pub(crate) requested_ports: HashMap<u32, u16>,
    peers: VecDeque<SocketAddr>,
}

impl PodNet {
    pub(crate) fn new(address: Arc<PodAddress>) -> Self {
        Self {
            address,
            as_v6: HashSet::new(),
            open: HashMap::new(),
            requested_ports: HashMap::new(),
            peers: VecDeque::new(),
        }
    }

    /// Returns a socket's local address as the guest sees it.
    pub(crate) fn guest_local_address(&self, handle: u32, mut address: SocketAddr) -> SocketAddr {
        if let Some(port) = self.requested_ports.get(&handle) {
            address.set_port(*port);
        }
        self.guest_address(handle, address)
    }

    /// Returns an address as the guest sees it on this socket: IPv4-mapped if the socket is IPv6.
    pub(crate) fn guest_address(&self, handle: u32, address: SocketAddr) -> SocketAddr {
        match address.ip() {
            IpAddr::V4(ip) if self.as_v6.contains(&handle) => {
                SocketAddr::new(ip.to_ipv6_mapped().into(), address.port())
            }
            _ => address,
        }
    }

    /// Records the sender of a datagram so that the guest can reply. A client on the host is otherwise unreachable for
    /// guests.
    pub(crate) fn record_peer(&mut self, peer: SocketAddr) {
        if !self.peers.contains(&peer) {
            self.peers.truncate(MAX_PEERS - 1);
            self.peers.push_front(peer);
        }
    }

    /// Like [`PodAddress::remote`], for datagrams. Known peers are always reachable.
    pub(crate) fn destination(&self, requested: SocketAddr) -> Result<SocketAddr, Refused> {
        let plain = SocketAddr::new(unmapped(requested.ip()), requested.port());
        if self.peers.contains(&plain) {
            return Ok(plain);
        }
        self.address.remote(Protocol::Udp, requested)
    }

    /// Returns the number of listening TCP sockets.
    pub(crate) fn listeners(&self) -> u64 {
        self.open.values().filter(|port| port.key.0 == Protocol::Tcp).count() as u64
    }

    /// Removes the state of a closed socket.
    pub(crate) fn forget(&mut self, handle: u32) {
        self.as_v6.remove(&handle);
        self.open.remove(&handle);
        self.requested_ports.remove(&handle);
    }
}

/// Converts an IPv4-mapped IPv6 address to IPv4.
fn unmapped(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V6(v6) => v6.to_ipv4_mapped().map_or(ip, IpAddr::V4),
        IpAddr::V4(_) => ip,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod() -> PodAddress {
        PodAddress {
            ip: Ipv4Addr::new(127, 9, 0, 1),
            hostname: "web-0".into(),
            hosts: vec![("db".into(), Ipv4Addr::new(127, 9, 0, 2))],
            egress: Egress::Deny,
            ports: Ports::default(),
        }
    }

    fn address(text: &str) -> SocketAddr {
        text.parse().expect("address")
    }

    #[test]
    fn wildcard_and_loopback_bind_to_pod_address() {
        for wanted in ["0.0.0.0:80", "127.0.0.1:80", "[::]:80", "[::1]:80", "[::ffff:127.0.0.1]:80", "127.9.0.1:80"] {
            assert_eq!(pod().bind(address(wanted)), Ok(address("127.9.0.1:80")), "{wanted}");
        }
        for wanted in ["127.9.0.2:80", "10.0.0.1:80", "[fe80::1]:80"] {
            assert_eq!(pod().bind(address(wanted)), Err(Refused::NotPodAddress), "{wanted}");
        }
    }

    #[test]
    fn only_open_ports_are_reachable() {
        let pod = pod();
        assert_eq!(pod.remote(Protocol::Tcp, address("127.0.0.1:22")), Err(Refused::NoListener));
        let here = "127.9.0.2:80".parse().expect("address");
        let port = pod.ports.open(Protocol::Tcp, here, here);
        assert_eq!(pod.remote(Protocol::Tcp, address("127.9.0.2:80")), Ok(address("127.9.0.2:80")));
        assert_eq!(pod.remote(Protocol::Udp, address("127.9.0.2:80")), Err(Refused::NoListener));
        drop(port);
        assert_eq!(pod.remote(Protocol::Tcp, address("127.9.0.2:80")), Err(Refused::NoListener));
        assert_eq!(pod.remote(Protocol::Tcp, address("10.1.2.3:80")), Err(Refused::Denied));
    }

    #[test]
    fn names_resolve_from_pod_host_list() {
        for (name, expected) in [("localhost", Some(1)), ("WEB-0.", Some(1)), ("db", Some(2)), ("example.com", None)] {
            assert_eq!(pod().resolve(name), expected.map(|last| Ipv4Addr::new(127, 9, 0, last)), "{name}");
        }
    }
}
