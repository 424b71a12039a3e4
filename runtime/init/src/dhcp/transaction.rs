//! The exchanges of a DHCP client with the servers on one link.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::os::fd::AsRawFd as _;
use std::time::{Duration, Instant};

use rustix::net::{AddressFamily, SocketFlags, SocketType};

use super::messages::{Identity, Kind};
use super::reply::{Reply, is_unicast};
use super::state::Lease;
use crate::link::Link;
use crate::network::{frames, packet};
use crate::resolv_conf;

/// Timeout for one reply. A server may probe an address for three seconds before offering it.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// UDP ports of the server and the client.
const SERVER_PORT: u16 = 67;
const CLIENT_PORT: u16 = 68;

/// Error kind that represents a DHCPNAK.
pub(super) const REFUSED: io::ErrorKind = io::ErrorKind::ConnectionRefused;

/// A DHCP transaction: the messages that share one `xid`.
pub(super) struct Transaction<'a> {
    link: &'a Link,
    socket: UdpSocket,
    identity: Identity,
}

impl<'a> Transaction<'a> {
    /// Starts a transaction of a client that has been trying for the time `elapsed`.
    pub(super) fn new(link: &'a Link, elapsed: Duration) -> io::Result<Self> {
        let system = rustix::system::uname();
        let label = system.nodename().to_str().ok().and_then(|name| name.split('.').next());
        let identity = Identity {
            xid: uuid::Uuid::new_v4().as_u128() as u32,
            mac: link.mac,
            seconds: elapsed.as_secs().try_into().unwrap_or(u16::MAX),
            hostname: label.filter(|label| resolv_conf::is_domain(label)).map(str::to_owned),
        };
        Ok(Self { link, socket: bind_to(&link.name)?, identity })
    }

    /// Requests a new lease, preferably for the given address.
    pub(super) fn discover(&self, preferred: Option<Ipv4Addr>) -> io::Result<Lease> {
        self.broadcast(&self.identity.unbound(Kind::Discover, preferred, None))?;
        let offer = self.receive(Kind::Offer, None)?;
        let server = offer.server().ok_or_else(|| io::Error::other("offer has no server identifier"))?;
        self.request(offer.ip, Some(server))
    }

    /// Requests an address that `server` has offered or, without a server, one that was leased before.
    pub(super) fn request(&self, ip: Ipv4Addr, server: Option<Ipv4Addr>) -> io::Result<Lease> {
        let requested = Instant::now();
        self.broadcast(&self.identity.unbound(Kind::Request, Some(ip), server))?;
        Ok(self.receive(Kind::Ack, server)?.lease(requested))
    }

    /// Extends the lease of an address in use. `destination` is its server or the broadcast address.
    pub(super) fn extend(&self, ip: Ipv4Addr, destination: Ipv4Addr) -> io::Result<Lease> {
        let requested = Instant::now();
        self.socket.send_to(&self.identity.extension(ip), (destination, SERVER_PORT))?;
        Ok(self.receive(Kind::Ack, None)?.lease(requested))
    }

    /// Reports that another host uses the address of a lease.
    pub(super) fn decline(&self, lease: &Lease) -> io::Result<()> {
        self.broadcast(&self.identity.unbound(Kind::Decline, Some(lease.ip), lease.server))
    }

    /// Sends a message from 0.0.0.0. With a UDP socket, the kernel would use the address of another interface.
    fn broadcast(&self, message: &[u8]) -> io::Result<()> {
        packet::broadcast(self.link, packet::IPV4, &frames::udp_broadcast(CLIENT_PORT, SERVER_PORT, message))
    }

    /// Waits for a reply of the given type, and ignores malformed messages and those of other transactions. Only the
    /// `selected` server can refuse a request for its offer.
    fn receive(&self, expected: Kind, selected: Option<Ipv4Addr>) -> io::Result<Reply> {
        let accept = |datagram: &[u8]| {
            let reply = Reply::parse(datagram, &self.identity)?;
            let is_from_other = selected.zip(reply.server()).is_some_and(|(selected, sender)| selected != sender);
            if expected == Kind::Ack && reply.is(Kind::Nak) && !is_from_other {
                return Some(Err(io::Error::new(REFUSED, "the server sent DHCPNAK")));
            }
            (reply.is(expected) && is_unicast(&reply.ip)).then_some(Ok(reply))
        };
        let reply = packet::receive(&self.socket, REPLY_TIMEOUT, accept)?;
        reply.unwrap_or_else(|| Err(io::Error::new(io::ErrorKind::TimedOut, "no reply from a server")))
    }
}

/// Opens the client's port on one interface. The interface is set first, so that each one can have that port.
fn bind_to(interface: &str) -> io::Result<UdpSocket> {
    let socket = rustix::net::socket_with(AddressFamily::INET, SocketType::DGRAM, SocketFlags::CLOEXEC, None)?;
    let (name, length) = (interface.as_ptr().cast(), interface.len() as libc::socklen_t);
    // SAFETY: the kernel reads `length` bytes of `interface`, which is that long.
    if unsafe { libc::setsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, libc::SO_BINDTODEVICE, name, length) } != 0 {
        return Err(io::Error::last_os_error());
    }
    rustix::net::bind(&socket, &SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, CLIENT_PORT))?;
    let socket = UdpSocket::from(socket);
    socket.set_broadcast(true)?;
    Ok(socket)
}
