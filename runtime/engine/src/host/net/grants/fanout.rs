//! Sends a broadcast or multicast datagram on each interface of its grant.
//!
//! The kernel would use only the interface with the default route, which on a gateway is rarely the field network.

use std::io::{self, IoSlice};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::{AsRawFd as _, BorrowedFd};

use nix::libc::{c_int, in_addr, in_pktinfo, in6_addr, in6_pktinfo};
use nix::sys::socket::{ControlMessage, MsgFlags, SockaddrStorage, sendmsg};
use rustix::io::Errno;
use rustix::net::sockopt;

use super::{LinkAddress, Membership, UdpGrant};
use crate::host::net::{Network, canonical, in_family};

/// A granted destination, and the interfaces on which it is reached.
pub(in crate::host::net) struct Fanout<'a> {
    pub(super) grant: &'a UdpGrant,
    pub(super) destination: SocketAddr,
    pub(super) links: Vec<LinkAddress>,
}

impl Fanout<'_> {
    /// Sends a datagram from one socket. If that is bound to a unicast address, only its interface is used.
    pub(in crate::host::net) fn send(
        &self,
        network: &dyn Network,
        socket: BorrowedFd<'_>,
        payload: &[u8],
    ) -> io::Result<()> {
        let local = canonical(rustix::net::getsockname(socket)?.try_into()?).ip();
        let is_broadcast = local == Ipv4Addr::BROADCAST || self.links.iter().any(|link| link.broadcast == Some(local));
        let source = Some(local).filter(|ip| !ip.is_unspecified() && !ip.is_multicast() && !is_broadcast);

        self.on_each_link(network, |link| {
            source.is_none_or(|ip| ip == link.ip).then(|| self.send_on(socket, link.index, source, payload))
        })
    }

    /// Sends a datagram from the sockets with which a membership receives its group, so that it has their port.
    /// Returns `None` if there are no such sockets.
    pub(in crate::host::net) fn send_as_member(
        &self,
        network: &dyn Network,
        membership: &Membership,
        payload: &[u8],
    ) -> Option<io::Result<()>> {
        let sockets = membership.sockets(self.destination.ip());
        (!sockets.is_empty()).then(|| {
            self.on_each_link(network, |link| {
                let (_, socket) = sockets.iter().find(|(index, _)| *index == link.index)?;
                socket.with(|socket| self.send_on(socket, link.index, None, payload))
            })
        })
    }

    /// Sends once per interface, and succeeds if any attempt does. `send` returns `None` to skip an address.
    fn on_each_link(
        &self,
        network: &dyn Network,
        send: impl Fn(&LinkAddress) -> Option<io::Result<()>>,
    ) -> io::Result<()> {
        let mut used = Vec::new();
        let mut outcome: Option<io::Result<()>> = None;
        for link in &self.links {
            if !used.contains(&link.index)
                && let Some(result) = send(link)
            {
                used.push(link.index);
                outcome = outcome.filter(Result::is_ok).or(Some(result));
            }
        }

        outcome.unwrap_or_else(|| {
            self.grant.report_no_interface(network, self.destination.ip());
            Err(Errno::NETUNREACH.into())
        })
    }

    fn send_on(&self, socket: BorrowedFd<'_>, index: u32, source: Option<IpAddr>, payload: &[u8]) -> io::Result<()> {
        let is_v6 = sockopt::socket_domain(socket)? == rustix::net::AddressFamily::INET6;
        if self.destination.is_ipv6() && !is_v6 {
            return Err(Errno::NETUNREACH.into());
        }

        let to = SockaddrStorage::from(in_family(self.destination, is_v6));
        let send = |control: &[ControlMessage<'_>]| {
            sendmsg(socket.as_raw_fd(), &[IoSlice::new(payload)], control, MsgFlags::empty(), Some(&to))
        };

        let source = match source {
            Some(IpAddr::V4(ip)) => u32::from_ne_bytes(ip.octets()),
            _ => 0,
        };
        let v4 = in_pktinfo {
            ipi_ifindex: index.cast_signed(),
            ipi_spec_dst: in_addr { s_addr: source },
            ipi_addr: in_addr { s_addr: 0 },
        };
        let v6 = in6_pktinfo { ipi6_addr: in6_addr { s6_addr: [0; 16] }, ipi6_ifindex: index };
        let hops = c_int::from(self.grant.hop_limit);

        let sent = match self.destination.ip() {
            IpAddr::V6(_) => send(&[ControlMessage::Ipv6PacketInfo(&v6), ControlMessage::Ipv6HopLimit(&hops)]),
            ip if ip.is_multicast() => send(&[ControlMessage::Ipv4PacketInfo(&v4), ControlMessage::Ipv4Ttl(&hops)]),
            _ => {
                // The option is off at all other times, so that the kernel rejects broadcasts without a grant.
                sockopt::set_socket_broadcast(socket, true)?;
                let sent = send(&[ControlMessage::Ipv4PacketInfo(&v4)]);
                sockopt::set_socket_broadcast(socket, false)?;
                sent
            }
        };

        match sent {
            // A retry would duplicate the datagram on the other interfaces, so it is lost, as in a full queue.
            Ok(_) | Err(nix::Error::EAGAIN) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}
