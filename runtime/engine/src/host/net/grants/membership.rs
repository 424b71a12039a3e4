//! The multicast groups of one port, which stay joined while interfaces come and go.
//!
//! Each group has one kernel socket per interface. Closing that socket is the only reliable way to leave a group on an
//! interface that no longer exists, and Linux permits only 20 groups per socket.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4, SocketAddrV6};
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use nix::libc::{IP_MULTICAST_ALL, IPPROTO_IP};
use rustix::net::sockopt;
use tokio::runtime::Handle;
use tokio::sync::watch;
use wasmtime_wasi::runtime::AbortOnDropJoinHandle;

use super::{Grants, Ingress, LinkAddress, UDP_ANNOTATION, UdpAccess, UdpGrant, UdpHostPort};
use crate::host::net::datagram::MAX_DATAGRAM;
use crate::host::net::options::set_integer_option;
use crate::host::net::published::HostSocket;
use crate::host::net::{Dispatch, Interface, Network, Protocol, Published, Selected};

/// Maximum number of pairs of a group and an interface.
const MAX_MEMBERS: usize = 32;
/// Delay before another attempt to join a group.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The groups of a port. Dropping it leaves them.
pub(in crate::host::net) struct Membership {
    interface: Arc<Interface>,
    access: UdpAccess,
    grant: UdpGrant,
    threads: Handle,
    members: Mutex<Vec<Member>>,
    task: OnceLock<AbortOnDropJoinHandle<()>>,
}

/// A group that has been joined on one interface.
struct Member {
    group: IpAddr,
    index: u32,
    socket: MemberSocket,
}

enum MemberSocket {
    /// An unbound socket. The guest's own socket or its host port receives the group, because Linux delivers a group
    /// that any socket has joined to all sockets on the port.
    Unbound { _socket: OwnedFd },
    /// A socket that is bound to the group's address, so that it takes no unicast datagrams from other listeners.
    Forwarding(Published),
}

impl Membership {
    /// Joins the groups of a grant on the current interfaces, and later on new ones.
    pub(super) fn start(interface: Arc<Interface>, grants: &Grants, grant: UdpGrant) -> Arc<Self> {
        let mut links = grants.access.links.clone();
        links.mark_unchanged();

        let membership = Arc::new(Self {
            interface,
            access: grants.access.clone(),
            grant,
            threads: grants.threads.clone(),
            members: Mutex::default(),
            task: OnceLock::new(),
        });
        let is_complete = membership.reconcile();

        let task = grants.threads.spawn(follow_links(Arc::downgrade(&membership), links, is_complete));
        membership.task.get_or_init(|| task.into());
        membership
    }

    /// Returns the sockets that receive a group for the pod network, each with the index of its interface.
    pub(super) fn sockets(&self, group: IpAddr) -> Vec<(u32, HostSocket)> {
        let members = self.members();
        let sockets = members.iter().filter(|member| member.group == group).filter_map(|member| match &member.socket {
            MemberSocket::Forwarding(published) => Some((member.index, published.socket().clone())),
            MemberSocket::Unbound { .. } => None,
        });
        sockets.collect()
    }

    /// Returns the memory that the sockets occupy, in bytes. Their buffers count as full.
    pub(in crate::host::net) fn held_bytes(&self) -> u64 {
        let count = self.members().iter().filter(|member| matches!(member.socket, MemberSocket::Forwarding(_))).count();
        count as u64 * (2 * self.interface.socket_buffer + MAX_DATAGRAM as u64)
    }

    /// Joins and leaves groups to match the node's interfaces. Returns `false` if a retry is needed.
    fn reconcile(&self) -> bool {
        let wanted = self.wanted();
        let mut members = self.members();
        members.retain(|member| wanted.iter().any(|(group, link)| member.is(*group, link)));

        let mut is_complete = true;
        for (group, link) in wanted {
            if members.iter().any(|member| member.is(group, &link)) {
                continue;
            }

            match self.join(group, link.index) {
                Ok(socket) => members.push(Member { group, index: link.index, socket }),
                Err(error) => {
                    is_complete = false;
                    self.report_failure(group, &link, &error);
                }
            }
        }
        is_complete
    }

    /// Returns each group with each interface on which it is to be joined.
    fn wanted(&self) -> Vec<(IpAddr, LinkAddress)> {
        let network = &*self.interface.network;
        let links = self.access.links.borrow().clone();

        let mut wanted: Vec<(IpAddr, LinkAddress)> = Vec::new();
        for &group in &self.grant.groups {
            let first = wanted.len();
            for link in links.iter().filter(|link| self.grant.selects(link) && link.ip.is_ipv4() == group.is_ipv4()) {
                if wanted[first..].iter().all(|(_, other)| other.index != link.index) {
                    wanted.push((group, link.clone()));
                }
            }
            if wanted.len() == first {
                self.grant.report_no_interface(network, group);
            }
        }

        if wanted.len() > MAX_MEMBERS {
            let message = format_args!(
                "cannot join all groups of UDP port {}: they need {} memberships, and the limit is {MAX_MEMBERS}; list \
                 fewer `interfaces` in the annotation {UDP_ANNOTATION}",
                self.grant.port,
                wanted.len()
            );
            network.warn("FailedToJoinGroup", message);
            wanted.truncate(MAX_MEMBERS);
        }
        wanted
    }

    fn join(&self, group: IpAddr, index: u32) -> io::Result<MemberSocket> {
        let socket = self.interface.options().socket(Protocol::Udp, group.is_ipv6())?;
        let any = Ipv4Addr::UNSPECIFIED;
        match group {
            IpAddr::V4(group) => sockopt::set_ip_add_membership_with_ifindex(&socket, &group, &any, index)?,
            IpAddr::V6(group) => sockopt::set_ipv6_add_membership(&socket, &group, index)?,
        }

        if self.interface.network.is_host_network() {
            return Ok(MemberSocket::Unbound { _socket: socket });
        }
        if let Some(host_port) = self.receiving_host_port(group) {
            // An IPv6 socket lacks this default for its IPv4 traffic.
            host_port.socket.with(|host| set_integer_option(host, IPPROTO_IP, IP_MULTICAST_ALL, 1)).transpose()?;
            return Ok(MemberSocket::Unbound { _socket: socket });
        }

        let address: SocketAddr = match group {
            IpAddr::V4(group) => SocketAddrV4::new(group, self.grant.port).into(),
            IpAddr::V6(group) => SocketAddrV6::new(group, self.grant.port, 0, index).into(),
        };
        sockopt::set_socket_reuseaddr(&socket, true)?;

        let dispatch = Arc::new(ToGuest {
            address: SocketAddrV4::new(self.interface.ip, self.grant.port),
            network: self.interface.network.clone(),
            ingress: self.access.ingress.clone(),
        });
        let ports = self.interface.ports.clone();
        Published::for_group(socket, address, index, ports, dispatch, &self.threads).map(MemberSocket::Forwarding)
    }

    /// Returns the pod's host port that listens on the group's port on all addresses.
    fn receiving_host_port(&self, group: IpAddr) -> Option<&UdpHostPort> {
        self.access.host_ports.iter().find(|host| {
            [host.host_port, host.container_port] == [self.grant.port; 2]
                && host.has_family_of(group)
                && host.host_ip.is_none_or(|ip| ip.is_unspecified())
        })
    }

    fn report_failure(&self, group: IpAddr, link: &LinkAddress, error: &io::Error) {
        let cause = match error.kind() {
            io::ErrorKind::AddrInUse => {
                "a hostPort or another process holds the port without sharing it; stop that listener".into()
            }
            io::ErrorKind::PermissionDenied => {
                "the agent lacks CAP_NET_BIND_SERVICE; use a port from 1024 up, or grant the capability".into()
            }
            _ => error.to_string(),
        };
        let message = format_args!("cannot join {} on {}: {cause}", SocketAddr::new(group, self.grant.port), link.name);
        self.interface.network.warn("FailedToJoinGroup", message);
    }

    fn members(&self) -> MutexGuard<'_, Vec<Member>> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Member {
    fn is(&self, group: IpAddr, link: &LinkAddress) -> bool {
        (self.group, self.index) == (group, link.index)
    }
}

/// Reconciles a membership after each change of the interfaces, and periodically while it is incomplete.
async fn follow_links(
    membership: Weak<Membership>,
    mut links: watch::Receiver<Vec<LinkAddress>>,
    mut is_complete: bool,
) {
    loop {
        tokio::select! {
            Ok(()) = links.changed() => {}
            () = tokio::time::sleep(RETRY_DELAY), if !is_complete => {}
            else => return,
        }

        let Some(membership) = membership.upgrade() else { return };
        is_complete = membership.reconcile();
    }
}

/// Passes the datagrams of a group to the pod's socket, subject to its policies.
struct ToGuest {
    address: SocketAddrV4,
    network: Arc<dyn Network>,
    ingress: Arc<dyn Ingress>,
}

impl Dispatch for ToGuest {
    fn select(&self, client: SocketAddr) -> Option<Selected> {
        let selected = Selected { address: self.address, network: self.network.clone() };
        self.ingress.admits(client, self.address.port()).then_some(selected)
    }
}
