//! A DHCP client (RFC 2131) that acquires a lease and renews it before it expires.

use std::io;
use std::mem;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::os::fd::AsRawFd as _;
use std::time::{Duration, Instant};

use dhcproto::v4::{DhcpOption, Flags, Message, MessageType, OptionCode};
use dhcproto::{Decodable, Decoder, Encodable, Name};

use crate::logging::log;
use crate::network::Address;
use crate::resolv_conf::ResolvConf;

/// Timeout for one reply. A server may probe an address for three seconds before offering it.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// Initial and maximum delay between unanswered requests.
const INITIAL_BACKOFF: Duration = Duration::from_secs(2);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// Minimum message size in bytes. Relays drop shorter messages (RFC 1542, 2.1).
const MIN_MESSAGE_SIZE: usize = 300;
/// Lease time assumed if the server specifies none.
const DEFAULT_LEASE_TIME: Duration = Duration::from_secs(3600);
/// UDP ports of the server and the client.
const SERVER_PORT: u16 = 67;
const CLIENT_PORT: u16 = 68;

/// A lease granted by a server.
struct Lease {
    address: Address,
    dns: ResolvConf,
    expires: Instant,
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

    /// Returns the name servers and search domains of the current lease.
    pub(crate) fn dns(&self) -> Option<&ResolvConf> {
        self.lease.as_ref().map(|lease| &lease.dns)
    }

    /// Resets the backoff after a link change, since the board may be on a different network.
    pub(crate) fn reset_backoff(&mut self) {
        self.unanswered = 0;
    }

    /// Renews the current lease, or else requests a new one. Returns the delay until the next attempt.
    pub(crate) fn acquire(&mut self, interface: &str) -> Duration {
        let reply = Transaction::new(interface).and_then(|transaction| {
            let Some(ip) = self.address().map(|address| address.ip) else { return transaction.discover(None) };
            transaction.renew(ip).or_else(|error| {
                self.lease.take_if(|_| error.kind() == REFUSED);
                // A replacement router may silently ignore renewals of its predecessor's leases.
                transaction.discover(Some(ip))
            })
        });
        if let (Err(error), 0) = (&reply, self.unanswered) {
            log(format_args!("{interface}: no DHCP lease yet ({error}); retrying"));
        }
        self.update(reply.ok(), Instant::now())
    }

    /// Records the result of an attempt and returns the delay until the next one. Without a reply the lease stays in
    /// use until it expires, because only the server may be down.
    fn update(&mut self, reply: Option<Lease>, now: Instant) -> Duration {
        if let Some(lease) = reply {
            let half = lease.expires.saturating_duration_since(now) / 2;
            (self.lease, self.unanswered) = (Some(lease), 0);
            return half.max(INITIAL_BACKOFF);
        }
        self.lease.take_if(|lease| lease.expires <= now);
        let pause = INITIAL_BACKOFF.saturating_mul(2_u32.saturating_pow(self.unanswered)).min(MAX_BACKOFF);
        self.unanswered = self.unanswered.saturating_add(1);
        self.lease.as_ref().map_or(pause, |lease| pause.min(lease.expires - now))
    }
}

/// Error kind that represents a DHCPNAK.
const REFUSED: io::ErrorKind = io::ErrorKind::ConnectionRefused;

/// A DHCP transaction: the messages that share one `xid`.
struct Transaction {
    socket: UdpSocket,
    mac_address: Vec<u8>,
    xid: u32,
}

impl Transaction {
    fn new(interface: &str) -> io::Result<Self> {
        let text = std::fs::read_to_string(format!("/sys/class/net/{interface}/address"))?;
        let mac_address: Option<Vec<u8>> =
            text.trim().split(':').map(|byte| u8::from_str_radix(byte, 16).ok()).collect();
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, CLIENT_PORT))?;
        socket.set_broadcast(true)?;
        bind_to(&socket, interface)?;
        let xid = uuid::Uuid::new_v4().as_u128() as u32;
        Ok(Self { socket, mac_address: mac_address.unwrap_or_default(), xid })
    }

    /// Requests a new lease, preferably for the given address.
    fn discover(&self, preferred: Option<Ipv4Addr>) -> io::Result<Lease> {
        let mut discover = self.message(MessageType::Discover);
        if let Some(preferred) = preferred {
            discover.opts_mut().insert(DhcpOption::RequestedIpAddress(preferred));
        }
        let offer = self.exchange(&discover, MessageType::Offer)?;
        let server = offer.opts().get(OptionCode::ServerIdentifier);
        let mut request = self.message(MessageType::Request);
        request.opts_mut().insert(DhcpOption::RequestedIpAddress(offer.yiaddr()));
        request.opts_mut().insert(server.ok_or_else(|| io::Error::other("offer has no server identifier"))?.clone());
        self.exchange(&request, MessageType::Ack).map(|reply| lease(&reply))
    }

    /// Extends the lease of the current address with any server that knows it (4.3.2, REBINDING).
    fn renew(&self, ip: Ipv4Addr) -> io::Result<Lease> {
        self.exchange(self.message(MessageType::Request).set_ciaddr(ip), MessageType::Ack).map(|reply| lease(&reply))
    }

    fn message(&self, kind: MessageType) -> Message {
        let none = Ipv4Addr::UNSPECIFIED;
        let mut message = Message::new_with_id(self.xid, none, none, none, none, &self.mac_address);
        // The client may not have an address yet at which it could receive a unicast reply.
        message.set_flags(Flags::default().set_broadcast());
        message.opts_mut().insert(DhcpOption::MessageType(kind));
        let requested_options = [
            OptionCode::SubnetMask,
            OptionCode::Router,
            OptionCode::DomainNameServer,
            OptionCode::DomainName,
            OptionCode::DomainSearch,
            OptionCode::AddressLeaseTime,
        ];
        message.opts_mut().insert(DhcpOption::ParameterRequestList(requested_options.into()));
        message
    }

    /// Sends a message and waits for a reply of the given type.
    fn exchange(&self, message: &Message, reply_type: MessageType) -> io::Result<Message> {
        let mut bytes = message.to_vec().map_err(io::Error::other)?;
        bytes.resize(bytes.len().max(MIN_MESSAGE_SIZE), 0);
        self.socket.send_to(&bytes, SocketAddr::from((Ipv4Addr::BROADCAST, SERVER_PORT)))?;
        let deadline = Instant::now() + REPLY_TIMEOUT;
        let mut buffer = [0; 1500];
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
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
            let Ok(reply) = Message::decode(&mut Decoder::new(&buffer[..length])) else { continue };
            if reply.xid() != self.xid {
                continue;
            }
            match reply.opts().msg_type() {
                Some(kind) if kind == reply_type => return Ok(reply),
                Some(MessageType::Nak) => return Err(io::Error::new(REFUSED, "the server sent DHCPNAK")),
                _ => {}
            }
        }
    }
}

fn lease(reply: &Message) -> Lease {
    let option = |code| reply.opts().get(code);
    let mask = match option(OptionCode::SubnetMask) {
        Some(DhcpOption::SubnetMask(mask)) => u32::from(*mask),
        _ => u32::from(Ipv4Addr::new(255, 255, 255, 0)),
    };
    let gateway = match option(OptionCode::Router) {
        Some(DhcpOption::Router(routers)) => routers.first().copied(),
        _ => None,
    };
    let nameservers = match option(OptionCode::DomainNameServer) {
        Some(DhcpOption::DomainNameServer(servers)) => servers.iter().copied().map(IpAddr::V4).collect(),
        _ => Vec::new(),
    };
    let searches = match (option(OptionCode::DomainSearch), option(OptionCode::DomainName)) {
        (Some(DhcpOption::DomainSearch(names)), _) if !names.is_empty() => names.iter().map(Name::to_ascii).collect(),
        // Some servers list several domains in this option, or end it with a NUL.
        (_, Some(DhcpOption::DomainName(names))) => names.split([' ', '\0']).map(str::to_owned).collect(),
        _ => Vec::new(),
    };
    let time = match option(OptionCode::AddressLeaseTime) {
        Some(DhcpOption::AddressLeaseTime(seconds)) => Duration::from_secs((*seconds).into()),
        _ => DEFAULT_LEASE_TIME,
    };
    let address = Address { ip: reply.yiaddr(), prefix: mask.leading_ones() as u8, gateway };
    Lease { address, dns: ResolvConf::new(nameservers, searches), expires: Instant::now() + time }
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

    fn lease(expires: Instant) -> Option<Lease> {
        let address = Address { ip: Ipv4Addr::new(10, 0, 0, 7), prefix: 24, gateway: None };
        Some(Lease { address, dns: ResolvConf::default(), expires })
    }

    #[test]
    fn lease_is_renewed_from_half_time_until_expiry() {
        let (mut client, started) = (Client::default(), Instant::now());
        let mut now = started + client.update(lease(started + Duration::from_secs(400)), started);
        let mut attempts = Vec::new();
        while client.address().is_some() {
            attempts.push((now - started).as_secs());
            now += client.update(None, now);
        }
        assert_eq!(attempts, [200, 202, 206, 214, 230, 262, 322, 382, 400]);
        for _ in 0..100 {
            assert_eq!(client.update(None, now), MAX_BACKOFF);
        }
        client.reset_backoff();
        assert_eq!(client.update(None, now), INITIAL_BACKOFF);
    }

    #[test]
    fn search_list_takes_precedence_over_domain_name() {
        let mut reply = Message::default();
        reply.opts_mut().insert(DhcpOption::DomainName("plant.test hall.test\0".into()));
        assert_eq!(super::lease(&reply).dns.text(), "search plant.test hall.test\n");
        reply.opts_mut().insert(DhcpOption::DomainSearch(vec!["site.test.".parse().expect("a name")]));
        assert_eq!(super::lease(&reply).dns.text(), "search site.test\n");
    }

    #[test]
    fn zero_lease_time_does_not_flood_server() {
        let now = Instant::now();
        assert_eq!(Client::default().update(lease(now), now), INITIAL_BACKOFF);
    }
}
