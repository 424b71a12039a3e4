//! A DHCP client (RFC 2131) that acquires a lease and renews it before it expires.

use std::io;
use std::mem;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::os::fd::AsRawFd as _;
use std::time::{Duration, Instant};

use dhcproto::v4::{DhcpOption, Flags, Message, MessageType, OptionCode};
use dhcproto::{Decodable, Decoder, Encodable};

use crate::network::Address;
use crate::say::say;

/// Timeout for one reply. A server may probe an address for three seconds before offering it.
const ANSWER: Duration = Duration::from_secs(5);
/// Initial and maximum delay between unanswered requests.
const FIRST: Duration = Duration::from_secs(2);
const LONGEST: Duration = Duration::from_secs(60);
/// Minimum message size in bytes. Relays drop shorter messages (RFC 1542, 2.1).
const SHORTEST: usize = 300;
/// Lease time assumed if the server specifies none.
const LEASE: Duration = Duration::from_secs(3600);
/// UDP ports of the server and the client.
const SERVER: u16 = 67;
const CLIENT: u16 = 68;

/// A lease granted by a server.
struct Lease {
    address: Address,
    ends: Instant,
}

/// State of the DHCP client.
#[derive(Default)]
pub(crate) struct Client {
    lease: Option<Lease>,
    /// Number of consecutive unanswered requests.
    unanswered: u32,
}

impl Client {
    /// Returns the currently leased address.
    pub(crate) fn address(&self) -> Option<&Address> {
        self.lease.as_ref().map(|lease| &lease.address)
    }

    /// Resets the backoff after a link change, since the board may be on a different network.
    pub(crate) fn hurry(&mut self) {
        self.unanswered = 0;
    }

    /// Renews the current lease, or else requests a new one. Returns the delay until the next attempt.
    pub(crate) fn ask(&mut self, interface: &str) -> Duration {
        let answer = Talk::new(interface).and_then(|talk| {
            let Some(ip) = self.address().map(|address| address.ip) else { return talk.discover(None) };
            talk.renew(ip).or_else(|error| {
                self.lease.take_if(|_| error.kind() == REFUSED);
                // A replacement router may silently ignore renewals of its predecessor's leases.
                talk.discover(Some(ip))
            })
        });
        if let (Err(error), 0) = (&answer, self.unanswered) {
            say(format_args!("{interface}: no DHCP lease yet ({error}); retrying"));
        }
        self.take(answer.ok(), Instant::now())
    }

    /// Records the result of an attempt and returns the delay until the next one. Without a reply the lease stays in
    /// use until it expires, because only the server may be down.
    fn take(&mut self, answer: Option<Lease>, now: Instant) -> Duration {
        if let Some(lease) = answer {
            let half = lease.ends.saturating_duration_since(now) / 2;
            (self.lease, self.unanswered) = (Some(lease), 0);
            return half.max(FIRST);
        }
        self.lease.take_if(|lease| lease.ends <= now);
        let pause = FIRST.saturating_mul(2_u32.saturating_pow(self.unanswered)).min(LONGEST);
        self.unanswered = self.unanswered.saturating_add(1);
        self.lease.as_ref().map_or(pause, |lease| pause.min(lease.ends - now))
    }
}

/// Error kind that represents a DHCPNAK.
const REFUSED: io::ErrorKind = io::ErrorKind::ConnectionRefused;

/// A DHCP transaction: the messages that share one `xid`.
struct Talk {
    socket: UdpSocket,
    hardware: Vec<u8>,
    number: u32,
}

impl Talk {
    fn new(interface: &str) -> io::Result<Self> {
        let text = std::fs::read_to_string(format!("/sys/class/net/{interface}/address"))?;
        let hardware: Option<Vec<u8>> = text.trim().split(':').map(|byte| u8::from_str_radix(byte, 16).ok()).collect();
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, CLIENT))?;
        socket.set_broadcast(true)?;
        bind_to(&socket, interface)?;
        let number = uuid::Uuid::new_v4().as_u128() as u32;
        Ok(Self { socket, hardware: hardware.unwrap_or_default(), number })
    }

    /// Requests a new lease, preferably for the given address.
    fn discover(&self, liked: Option<Ipv4Addr>) -> io::Result<Lease> {
        let mut discover = self.message(MessageType::Discover);
        if let Some(liked) = liked {
            discover.opts_mut().insert(DhcpOption::RequestedIpAddress(liked));
        }
        let offer = self.say(&discover, MessageType::Offer)?;
        let server = offer.opts().get(OptionCode::ServerIdentifier);
        let mut request = self.message(MessageType::Request);
        request.opts_mut().insert(DhcpOption::RequestedIpAddress(offer.yiaddr()));
        request.opts_mut().insert(server.ok_or_else(|| io::Error::other("offer has no server identifier"))?.clone());
        self.say(&request, MessageType::Ack).map(|answer| lease(&answer))
    }

    /// Extends the lease of the current address with any server that knows it (4.3.2, REBINDING).
    fn renew(&self, ip: Ipv4Addr) -> io::Result<Lease> {
        self.say(self.message(MessageType::Request).set_ciaddr(ip), MessageType::Ack).map(|answer| lease(&answer))
    }

    fn message(&self, kind: MessageType) -> Message {
        let none = Ipv4Addr::UNSPECIFIED;
        let mut message = Message::new_with_id(self.number, none, none, none, none, &self.hardware);
        // The client may not have an address yet at which it could receive a unicast reply.
        message.set_flags(Flags::default().set_broadcast());
        message.opts_mut().insert(DhcpOption::MessageType(kind));
        let wanted =
            [OptionCode::SubnetMask, OptionCode::Router, OptionCode::DomainNameServer, OptionCode::AddressLeaseTime];
        message.opts_mut().insert(DhcpOption::ParameterRequestList(wanted.into()));
        message
    }

    /// Sends a message and waits for a reply of the given type.
    fn say(&self, message: &Message, wanted: MessageType) -> io::Result<Message> {
        let mut bytes = message.to_vec().map_err(io::Error::other)?;
        bytes.resize(bytes.len().max(SHORTEST), 0);
        self.socket.send_to(&bytes, SocketAddr::from((Ipv4Addr::BROADCAST, SERVER)))?;
        let until = Instant::now() + ANSWER;
        let mut buffer = [0; 1500];
        loop {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(io::Error::new(io::ErrorKind::TimedOut, "no reply from a server"));
            }
            self.socket.set_read_timeout(Some(left))?;
            let length = match self.socket.recv(&mut buffer) {
                Ok(length) => length,
                // With a read timeout set, any signal interrupts the call, and init gets SIGCHLD for every process that
                // exits.
                Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {
                    continue;
                }
                Err(error) => return Err(error),
            };
            // Ignore malformed messages and those of other transactions.
            let Ok(answer) = Message::decode(&mut Decoder::new(&buffer[..length])) else { continue };
            if answer.xid() != self.number {
                continue;
            }
            match answer.opts().msg_type() {
                Some(kind) if kind == wanted => return Ok(answer),
                Some(MessageType::Nak) => return Err(io::Error::new(REFUSED, "the server sent DHCPNAK")),
                _ => {}
            }
        }
    }
}

fn lease(answer: &Message) -> Lease {
    let option = |code| answer.opts().get(code);
    let mask = match option(OptionCode::SubnetMask) {
        Some(DhcpOption::SubnetMask(mask)) => u32::from(*mask),
        _ => u32::from(Ipv4Addr::new(255, 255, 255, 0)),
    };
    let gateway = match option(OptionCode::Router) {
        Some(DhcpOption::Router(routers)) => routers.first().copied(),
        _ => None,
    };
    let nameservers = match option(OptionCode::DomainNameServer) {
        Some(DhcpOption::DomainNameServer(servers)) => servers.clone(),
        _ => Vec::new(),
    };
    let time = match option(OptionCode::AddressLeaseTime) {
        Some(DhcpOption::AddressLeaseTime(seconds)) => Duration::from_secs((*seconds).into()),
        _ => LEASE,
    };
    let address = Address { ip: answer.yiaddr(), prefix: mask.leading_ones() as u8, gateway, nameservers };
    Lease { address, ends: Instant::now() + time }
}

/// Binds a socket to an interface, so that it can send before any route exists.
fn bind_to(socket: &UdpSocket, interface: &str) -> io::Result<()> {
    let length = u32::try_from(interface.len()).unwrap_or(0);
    // SAFETY: the kernel reads `length` bytes of `interface`, which is at least that long.
    let bound = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_BINDTODEVICE,
            interface.as_ptr().cast(),
            length * mem::size_of::<u8>() as u32,
        )
    };
    if bound == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease(ends: Instant) -> Option<Lease> {
        let address = Address { ip: Ipv4Addr::new(10, 0, 0, 7), prefix: 24, gateway: None, nameservers: Vec::new() };
        Some(Lease { address, ends })
    }

    #[test]
    fn lease_is_renewed_from_half_time_until_expiry() {
        let (mut client, begun) = (Client::default(), Instant::now());
        let mut now = begun + client.take(lease(begun + Duration::from_secs(400)), begun);
        let mut asked = Vec::new();
        while client.address().is_some() {
            asked.push((now - begun).as_secs());
            now += client.take(None, now);
        }
        assert_eq!(asked, [200, 202, 206, 214, 230, 262, 322, 382, 400]);
        for _ in 0..100 {
            assert_eq!(client.take(None, now), LONGEST);
        }
        client.hurry();
        assert_eq!(client.take(None, now), FIRST);
    }

    #[test]
    fn zero_lease_time_does_not_flood_server() {
        let now = Instant::now();
        assert_eq!(Client::default().take(lease(now), now), FIRST);
    }
}
