//! The exchanges of a DHCP client with the servers on one link.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use rustix::net::{AddressFamily, SocketFlags, SocketType};

use super::messages::{Identity, Kind};
use super::reply::{Reply, is_unicast};
use super::state::Lease;
use crate::network::link::Link;
use crate::network::{frames, packet, resolv_conf};
use crate::system::socket::receive;

/// Number of transmissions of a message, and the time to wait after each. A reply to any of them is accepted.
const TRANSMISSIONS: u32 = 5;
const RETRANSMIT_INTERVAL: Duration = Duration::from_secs(3);
/// UDP ports of the server and the client.
const SERVER_PORT: u16 = 67;
const CLIENT_PORT: u16 = 68;

/// Error kind that represents a DHCPNAK.
pub(super) const REFUSED: io::ErrorKind = io::ErrorKind::ConnectionRefused;

/// A DHCP transaction: the messages that share one `xid`.
pub(super) struct Transaction<'a> {
    link: &'a Link,
    /// A packet socket, because a server may send its reply to the address that it offers.
    socket: OwnedFd,
    trying_since: Instant,
    /// The expiry of the address in use. No message is retransmitted after it, or after a change of the link.
    expiry: Option<Instant>,
    carrier_changes: Option<u32>,
    identity: Identity,
}

impl<'a> Transaction<'a> {
    /// Starts a transaction of a client that has been trying since the given time.
    pub(super) fn new(link: &'a Link, trying_since: Instant, expiry: Option<Instant>) -> io::Result<Self> {
        let system = rustix::system::uname();
        let label = system.nodename().to_str().ok().and_then(|name| name.split('.').next());
        let identity = Identity {
            xid: uuid::Uuid::new_v4().as_u128() as u32,
            mac: link.mac,
            seconds: 0,
            wants_broadcast: true,
            hostname: label.filter(|label| resolv_conf::is_domain(label)).map(str::to_owned),
        };
        let socket = packet::listen_udp(link, CLIENT_PORT)?;
        Ok(Self { link, socket, trying_since, expiry, carrier_changes: link.current_carrier_changes(), identity })
    }

    /// Requests a new lease, preferably for the given address.
    pub(super) fn discover(&mut self, preferred: Option<Ipv4Addr>) -> io::Result<Lease> {
        let offer =
            self.exchange(TRANSMISSIONS, Kind::Offer, None, &|this| this.broadcast(Kind::Discover, preferred, None))?;

        // A server without an address of its own has no identifier, but a request without one would be INIT-REBOOT.
        let identifier = offer.server().unwrap_or(Ipv4Addr::UNSPECIFIED);
        let server = Some(identifier).filter(is_unicast);
        self.request(TRANSMISSIONS, server, &|this| this.broadcast(Kind::Request, Some(offer.ip), Some(identifier)))
    }

    /// Requests an address that was leased before. The request is sent once, because a server must stay silent about a
    /// lease that it has no record of (4.3.2), and a discovery follows anyway.
    pub(super) fn confirm(&mut self, ip: Ipv4Addr) -> io::Result<Lease> {
        self.request(1, None, &|this| this.broadcast(Kind::Request, Some(ip), None))
    }

    /// Extends the lease of an address in use, with its server or else with any.
    pub(super) fn extend(&mut self, ip: Ipv4Addr, server: Option<Ipv4Addr>) -> io::Result<Lease> {
        let socket = bind_to(&self.link.name)?;
        let destination = (server.unwrap_or(Ipv4Addr::BROADCAST), SERVER_PORT);
        self.request(TRANSMISSIONS, server, &|this| socket.send_to(&this.identity.extension(ip), destination).map(drop))
    }

    /// Reports that another host uses the address of a lease.
    pub(super) fn decline(&self, lease: &Lease) -> io::Result<()> {
        self.broadcast(Kind::Decline, Some(lease.ip), lease.server)
    }

    /// Sends a message from 0.0.0.0. With a UDP socket, the kernel would use the address of another interface.
    fn broadcast(&self, kind: Kind, requested: Option<Ipv4Addr>, server: Option<Ipv4Addr>) -> io::Result<()> {
        let message = self.identity.unbound(kind, requested, server);
        packet::broadcast(self.link, packet::IPV4, &frames::udp_broadcast(CLIENT_PORT, SERVER_PORT, &message))
    }

    fn request(
        &mut self,
        transmissions: u32,
        server: Option<Ipv4Addr>,
        send: &dyn Fn(&Self) -> io::Result<()>,
    ) -> io::Result<Lease> {
        let requested = Instant::now();
        let lease = self.exchange(transmissions, Kind::Ack, server, send)?.lease(requested);
        Ok(Lease { server: lease.server.or(server), ..lease })
    }

    /// Sends a message until a reply of the expected type arrives.
    fn exchange(
        &mut self,
        transmissions: u32,
        expected: Kind,
        selected: Option<Ipv4Addr>,
        send: &dyn Fn(&Self) -> io::Result<()>,
    ) -> io::Result<Reply> {
        for _ in 0..transmissions {
            self.identity.seconds = self.trying_since.elapsed().as_secs().try_into().unwrap_or(u16::MAX);
            send(self)?;
            let accept = |packet: &[u8]| self.accept(packet, expected, selected);
            if let Some(reply) = receive(&self.socket, RETRANSMIT_INTERVAL, accept)? {
                return reply;
            }

            let has_expired = self.expiry.is_some_and(|expiry| expiry <= Instant::now());
            if has_expired || self.link.current_carrier_changes() != self.carrier_changes {
                break;
            }
            // Some networks deliver only broadcast replies, and others only unicast ones.
            self.identity.wants_broadcast = !self.identity.wants_broadcast;
        }
        Err(io::Error::new(io::ErrorKind::TimedOut, "no reply from a server"))
    }

    /// Returns the reply in a packet, unless it is malformed, unexpected or part of another transaction. If a server is
    /// `selected`, no other can refuse the request.
    fn accept(&self, packet: &[u8], expected: Kind, selected: Option<Ipv4Addr>) -> Option<io::Result<Reply>> {
        let reply = Reply::parse(frames::udp_payload(packet)?, &self.identity)?;
        if expected == Kind::Ack && reply.is(Kind::Nak) && (selected.is_none() || reply.server() == selected) {
            return Some(Err(io::Error::new(REFUSED, "the server sent DHCPNAK")));
        }
        (reply.is(expected) && is_unicast(&reply.ip)).then_some(Ok(reply))
    }
}

/// Opens the client's port on one interface. The interface is set first, so that each one can have that port.
fn bind_to(interface: &str) -> io::Result<UdpSocket> {
    let socket = rustix::net::socket_with(AddressFamily::INET, SocketType::DGRAM, SocketFlags::CLOEXEC, None)?;
    packet::set_option(&socket, libc::SO_BINDTODEVICE, interface)?;
    rustix::net::bind(&socket, &SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, CLIENT_PORT))?;
    let socket = UdpSocket::from(socket);
    socket.set_broadcast(true)?;
    Ok(socket)
}
