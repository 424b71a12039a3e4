//! UDP broadcast and multicast for pods whose manifest grants them.
//!
//! WASI has neither `SO_BROADCAST` nor a call to join a group, so the engine infers both from the ports and addresses
//! that a guest uses.

mod fanout;
mod links;
mod membership;

use std::collections::HashMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::runtime::Handle;
use tokio::sync::watch;

pub(super) use self::fanout::Fanout;
pub use self::links::LinkAddress;
pub(super) use self::membership::Membership;
use super::published::HostSocket;
use super::{Interface, Network, Published};

/// The pod annotation that lists the grants.
pub const UDP_ANNOTATION: &str = "husk.dev/udp";

/// The permission to use broadcast or multicast on one UDP port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UdpGrant {
    /// The destination port of the datagrams.
    pub port: u16,
    /// Whether the pod may send to the limited and the subnet broadcast addresses.
    pub has_broadcast: bool,
    /// The groups to which the pod may send, and which a socket on the port joins.
    pub groups: Vec<IpAddr>,
    /// The names of the node's interfaces to use. An empty list selects all that are attached to a LAN.
    pub interfaces: Vec<String>,
    /// The TTL or hop limit of multicast datagrams.
    pub hop_limit: u8,
}

/// A pod's ingress policies. The method is called on the guests' threads and must not block.
pub trait Ingress: fmt::Debug + Send + Sync {
    /// Returns whether a datagram may reach a port of the pod, and reports a denial.
    fn admits(&self, sender: SocketAddr, port: u16) -> bool;
}

/// A UDP `hostPort` of a pod.
#[derive(Clone, Debug)]
pub struct UdpHostPort {
    socket: HostSocket,
    host_ip: Option<IpAddr>,
    host_port: u16,
    container_port: u16,
}

/// A pod's grants, and the parts of the node that they need.
#[derive(Clone, Debug)]
pub struct UdpAccess {
    /// The grants, each for a different port.
    pub grants: Vec<UdpGrant>,
    /// The pod's UDP host ports.
    pub host_ports: Vec<UdpHostPort>,
    /// The current addresses of the node's interfaces.
    pub links: watch::Receiver<Vec<LinkAddress>>,
    /// The policies for datagrams that do not arrive at a host port.
    pub ingress: Arc<dyn Ingress>,
}

/// The grants of one container.
#[derive(Debug)]
pub(crate) struct Grants {
    access: UdpAccess,
    threads: Handle,
    /// The memberships by port. Sockets on the same port share one, so that a guest cannot multiply its descriptors.
    memberships: Mutex<HashMap<u16, Weak<Membership>>>,
}

impl UdpHostPort {
    /// Describes a port that has been published with `host_ip` and `host_port`.
    pub fn new(published: &Published, host_ip: Option<IpAddr>, host_port: u16, container_port: u16) -> Self {
        Self { socket: published.socket().clone(), host_ip, host_port, container_port }
    }

    fn has_family_of(&self, ip: IpAddr) -> bool {
        self.host_ip.is_none_or(|own| own.is_ipv4() == ip.is_ipv4())
    }
}

impl UdpGrant {
    /// Returns whether the grant covers the interface that has an address.
    fn selects(&self, link: &LinkAddress) -> bool {
        if self.interfaces.is_empty() { link.is_lan } else { self.interfaces.contains(&link.name) }
    }

    /// Reports that none of the grant's interfaces can carry traffic for `destination`.
    fn report_no_interface(&self, network: &dyn Network, destination: IpAddr) {
        let family = if destination.is_ipv4() { "IPv4" } else { "IPv6" };
        let names = if self.interfaces.is_empty() { "on a LAN".into() } else { self.interfaces.join(" or ") };
        let message = format_args!(
            "cannot use {}: no interface {names} is up with an {family} address; connect one, or correct `interfaces` \
             in the annotation {UDP_ANNOTATION}",
            SocketAddr::new(destination, self.port)
        );
        network.warn("InterfaceUnavailable", message);
    }
}

impl Grants {
    pub(crate) fn new(access: UdpAccess, threads: Handle) -> Self {
        Self { access, threads, memberships: Mutex::default() }
    }

    /// Returns the groups that a socket on a port joins.
    pub(super) fn groups(&self, port: u16) -> &[IpAddr] {
        self.grant(port).map_or(&[], |grant| &grant.groups)
    }

    /// Joins the groups of a port, if it has any, until the result is dropped.
    pub(super) fn join(&self, interface: &Arc<Interface>, port: u16) -> Option<Arc<Membership>> {
        let grant = self.grant(port).filter(|grant| !grant.groups.is_empty())?;
        let mut memberships = self.memberships.lock().unwrap_or_else(PoisonError::into_inner);

        let existing = memberships.get(&port).and_then(Weak::upgrade);
        let membership = existing.unwrap_or_else(|| Membership::start(interface.clone(), self, grant.clone()));
        memberships.insert(port, Arc::downgrade(&membership));
        Some(membership)
    }

    /// Returns the route of a datagram, or `None` unless its destination is a granted group or broadcast address.
    pub(super) fn fanout(&self, destination: SocketAddr) -> Option<Fanout<'_>> {
        let grant = self.grant(destination.port())?;
        let links = self.access.links.borrow();
        let ip = destination.ip();
        let selected = links.iter().filter(|link| grant.selects(link) && link.ip.is_ipv4() == ip.is_ipv4());

        let links: Vec<_> = match destination {
            _ if ip.is_multicast() && !grant.groups.contains(&ip) => return None,
            SocketAddr::V6(group) if ip.is_multicast() => {
                selected.filter(|link| [0, link.index].contains(&group.scope_id())).cloned().collect()
            }
            _ if ip.is_multicast() || (grant.has_broadcast && ip == Ipv4Addr::BROADCAST) => selected.cloned().collect(),
            _ if grant.has_broadcast => {
                let subnets: Vec<_> = selected.filter(|link| link.broadcast == Some(ip)).cloned().collect();
                Some(subnets).filter(|subnets| !subnets.is_empty())?
            }
            _ => return None,
        };
        Some(Fanout { grant, destination, links })
    }

    /// Returns the host port from which a socket on a granted port sends to other machines.
    pub(super) fn host_socket(&self, port: u16, destination: IpAddr) -> Option<&HostSocket> {
        self.grant(port)?;
        let is_match = |host: &&UdpHostPort| host.container_port == port && host.has_family_of(destination);
        self.access.host_ports.iter().find(is_match).map(|host| &host.socket)
    }

    /// Applies the ingress policies to a reply to a broadcast or multicast datagram.
    pub(super) fn admits(&self, sender: SocketAddr, port: u16) -> bool {
        self.access.ingress.admits(sender, port)
    }

    fn grant(&self, port: u16) -> Option<&UdpGrant> {
        self.access.grants.iter().find(|grant| grant.port == port)
    }
}

/// Reports that a guest has used a group or a broadcast address without a grant.
pub(super) fn report_missing_grant(network: &dyn Network, address: SocketAddr) {
    let port = address.port();
    let message = match address.ip() {
        group if group.is_multicast() => format!(
            "the pod receives neither the datagrams of {address} nor all replies: multicast is not granted; add \
             {{port: {port}, groups: ['{group}']}} to the list in the annotation {UDP_ANNOTATION}"
        ),
        _ => format!(
            "UDP to {address} denied: broadcast is not granted for this port and interface; add {{port: {port}, \
             broadcast: true}} to the list in the annotation {UDP_ANNOTATION}"
        ),
    };
    network.warn("UDPNotGranted", format_args!("{message}"));
}
