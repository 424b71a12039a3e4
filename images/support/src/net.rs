//! Name lookup and TCP connection setup that the caller can cancel.
//!
//! The blocking functions of the standard library do not return when a signal arrives. These functions call a
//! [`KeepWaiting`] callback at least once per [`CHECK_PERIOD`] instead.

use std::fs::File;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpStream};
use std::os::fd::{AsRawFd as _, RawFd};
use std::sync::OnceLock;
use std::time::{Duration, Instant};
use std::{fmt, io};

use husk_guest::signals;

/// Maximum time between two checks for signals.
pub const CHECK_PERIOD: Duration = Duration::from_millis(100);

/// A callback that returns `false` to cancel the operation in progress.
pub type KeepWaiting<'a> = &'a mut dyn FnMut() -> bool;

/// The reason that a lookup or a connection attempt failed.
#[derive(Debug)]
pub enum Error {
    /// The callback cancelled the operation.
    Cancelled,
    /// The name does not exist or has no address.
    NameNotFound,
    /// The resolver failed, so the name may exist.
    Resolver(&'static str),
    /// A socket operation failed.
    Io(io::Error),
}

impl Error {
    /// The error for a resolver that timed out or returned a server failure.
    pub const TEMPORARY_FAILURE: Self = Self::Resolver("Temporary failure in name resolution");
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cancelled => f.write_str("Operation cancelled"),
            Self::NameNotFound => f.write_str("Name does not resolve (NXDOMAIN)"),
            Self::Resolver(message) => f.write_str(message),
            Self::Io(error) => f.write_str(error.to_string().split(" (os error").next().unwrap_or_default()),
        }
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// Splits `HOST[:PORT]`, and removes the brackets of an IPv6 address. Returns `None` if either part is invalid.
pub fn split_authority(authority: &str) -> Option<(&str, Option<u16>)> {
    let (host, rest) = match authority.strip_prefix('[') {
        Some(rest) => rest.split_once(']').filter(|(host, _)| host.parse::<Ipv6Addr>().is_ok())?,
        None => {
            let is_name = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
            authority.split_at(authority.find(|c| !is_name(c)).unwrap_or(authority.len()))
        }
    };
    let port = if rest.is_empty() { None } else { Some(rest.strip_prefix(':')?.parse().ok()?) };
    (!host.is_empty()).then_some((host, port))
}

/// Returns the addresses of a host name or address literal, in the resolver's order. The list is never empty.
pub fn resolve(host: &str, keep_waiting: KeepWaiting<'_>) -> Result<Vec<IpAddr>, Error> {
    if let Ok(address) = host.trim_matches(['[', ']']).parse() {
        return Ok(vec![address]);
    }
    // RFC 6761, section 6.4: these names fail without a query.
    if host.trim_end_matches('.').ends_with(".invalid") {
        return Err(Error::NameNotFound);
    }
    let mut addresses = Vec::new();
    for address in look_up(host, keep_waiting)? {
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    if addresses.is_empty() { Err(Error::NameNotFound) } else { Ok(addresses) }
}

/// A name lookup for an event loop. It blocks only on targets other than WASI 0.2.
pub struct Lookup {
    #[cfg(target_env = "p2")]
    stream: wasip2::sockets::ip_name_lookup::ResolveAddressStream,
    addresses: Vec<IpAddr>,
}

impl Lookup {
    /// Starts to look up a host name or an address literal.
    pub fn start(host: &str) -> Result<Self, Error> {
        #[cfg(target_env = "p2")]
        {
            use wasip2::sockets::{instance_network::instance_network, ip_name_lookup::resolve_addresses};

            let stream = resolve_addresses(&instance_network(), host).map_err(lookup_error)?;
            Ok(Self { stream, addresses: Vec::new() })
        }
        #[cfg(not(target_env = "p2"))]
        Ok(Self { addresses: look_up(host, &mut || true)? })
    }

    /// Returns the addresses, or `None` while the lookup is in progress.
    pub fn poll(&mut self) -> Result<Option<Vec<IpAddr>>, Error> {
        #[cfg(target_env = "p2")]
        loop {
            use wasip2::sockets::network::{ErrorCode, IpAddress};

            match self.stream.resolve_next_address() {
                Ok(Some(IpAddress::Ipv4(octets))) => self.addresses.push(<[u8; 4]>::from(octets).into()),
                Ok(Some(IpAddress::Ipv6(segments))) => self.addresses.push(<[u16; 8]>::from(segments).into()),
                Ok(None) => break,
                Err(ErrorCode::WouldBlock) => return Ok(None),
                Err(code) => return Err(lookup_error(code)),
            }
        }
        Ok(Some(self.addresses.clone()))
    }
}

#[cfg(target_env = "p2")]
fn lookup_error(code: wasip2::sockets::network::ErrorCode) -> Error {
    use wasip2::sockets::network::ErrorCode;

    match code {
        ErrorCode::NameUnresolvable => Error::NameNotFound,
        ErrorCode::InvalidArgument => Error::Resolver("Invalid host name"),
        ErrorCode::AccessDenied => Error::Resolver("Permission denied"),
        ErrorCode::PermanentResolverFailure => Error::Resolver("Non-recoverable failure in name resolution"),
        _ => Error::TEMPORARY_FAILURE,
    }
}

#[cfg(target_env = "p2")]
fn look_up(host: &str, keep_waiting: KeepWaiting<'_>) -> Result<Vec<IpAddr>, Error> {
    use wasip2::clocks::monotonic_clock::subscribe_duration;

    let mut lookup = Lookup::start(host)?;
    loop {
        if let Some(addresses) = lookup.poll()? {
            return Ok(addresses);
        }
        if !keep_waiting() {
            return Err(Error::Cancelled);
        }
        wasip2::io::poll::poll(&[&lookup.stream.subscribe(), &subscribe_duration(CHECK_PERIOD.as_nanos() as u64)]);
    }
}

/// Looks up a name with `getaddrinfo`, which cannot be cancelled and whose error code `std` does not expose.
#[cfg(not(target_env = "p2"))]
fn look_up(host: &str, _: KeepWaiting<'_>) -> Result<Vec<IpAddr>, Error> {
    match std::net::ToSocketAddrs::to_socket_addrs(&(host, 0)) {
        Ok(addresses) => Ok(addresses.map(|address| address.ip()).collect()),
        Err(error) if error.kind() == io::ErrorKind::Unsupported => Err(error.into()),
        Err(error) if error.to_string().contains("Temporary") => Err(Error::TEMPORARY_FAILURE),
        Err(_) => Err(Error::NameNotFound),
    }
}

/// Connects to the first of `addresses` that accepts, and returns a non-blocking stream.
///
/// Each attempt gets an equal share of the remaining `timeout`, so that an unresponsive address does not hide the
/// others. `source` is the local address to bind; an unspecified one applies to both address families.
pub fn connect(
    addresses: &[IpAddr],
    port: u16,
    source: Option<SocketAddr>,
    timeout: Option<Duration>,
    keep_waiting: KeepWaiting<'_>,
) -> Result<TcpStream, Error> {
    let started = Instant::now();
    let mut first_error = None;
    for (index, address) in addresses.iter().enumerate() {
        let remaining = (addresses.len() - index) as u32;
        let share = timeout.map(|timeout| timeout.saturating_sub(started.elapsed()) / remaining);
        let source = source.map(|source| source_for(source, *address));
        match connect_one((*address, port).into(), source, share.unwrap_or(Duration::MAX), keep_waiting) {
            // Later addresses often fail only because their family has no route.
            Err(Error::Io(error)) => drop(first_error.get_or_insert(error)),
            result => return result,
        }
    }
    Err(first_error.map_or(Error::NameNotFound, Error::Io))
}

/// Returns `source`, converted to the address family of `peer` if its address is unspecified.
pub fn source_for(source: SocketAddr, peer: IpAddr) -> SocketAddr {
    match peer {
        _ if !source.ip().is_unspecified() => source,
        IpAddr::V4(_) => ([0_u8; 4], source.port()).into(),
        IpAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, source.port()).into(),
    }
}

/// Starts to connect a non-blocking stream. Once the stream is writable, its `take_error` returns the result.
#[cfg(not(target_env = "p1"))]
pub fn start_connect(address: SocketAddr, source: Option<SocketAddr>) -> io::Result<TcpStream> {
    use socket2::{Domain, SockRef, Socket, Type};

    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if let Some(source) = source {
        socket.bind(&source.into())?;
    }
    // socket2 sets this mode with `fcntl`, which wasi-libc rejects for sockets. `std` uses `ioctl`.
    let socket = TcpStream::from(socket);
    socket.set_nonblocking(true)?;
    match SockRef::from(&socket).connect(&address.into()) {
        Ok(()) => Ok(socket),
        Err(error) if error.raw_os_error() == Some(libc::EINPROGRESS) => Ok(socket),
        Err(error) => Err(error),
    }
}

#[cfg(not(target_env = "p1"))]
fn connect_one(
    address: SocketAddr,
    source: Option<SocketAddr>,
    timeout: Duration,
    keep_waiting: KeepWaiting<'_>,
) -> Result<TcpStream, Error> {
    let started = Instant::now();
    let socket = start_connect(address, source)?;
    while !wait(&[(socket.as_raw_fd(), Interest::Write)], timeout.saturating_sub(started.elapsed()))? {
        if started.elapsed() >= timeout {
            return Err(io::Error::from_raw_os_error(libc::ETIMEDOUT).into());
        }
        if !keep_waiting() {
            return Err(Error::Cancelled);
        }
    }
    socket.take_error()?.map_or(Ok(socket), |error| Err(error.into()))
}

/// Always fails, because WASI preview 1 cannot create sockets.
#[cfg(target_env = "p1")]
fn connect_one(_: SocketAddr, _: Option<SocketAddr>, _: Duration, _: KeepWaiting<'_>) -> Result<TcpStream, Error> {
    Err(Error::Io(io::ErrorKind::Unsupported.into()))
}

/// The operation for which [`wait`] polls a descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interest {
    /// Reading or accepting.
    Read,
    /// Writing or connecting.
    Write,
}

/// The conditions that end the main loop's next wait.
pub struct Wakeup {
    /// The descriptors to poll.
    pub descriptors: Vec<(RawFd, Interest)>,
    /// The longest time to wait.
    pub timeout: Duration,
}

impl Default for Wakeup {
    fn default() -> Self {
        Self { descriptors: Vec::new(), timeout: Duration::MAX }
    }
}

impl Wakeup {
    /// Shortens the wait to at most `timeout`.
    pub fn within(&mut self, timeout: Duration) {
        self.timeout = self.timeout.min(timeout);
    }
}

/// Waits until a descriptor is ready, for at most `timeout` or [`CHECK_PERIOD`]. Returns whether one is ready.
pub fn wait(descriptors: &[(RawFd, Interest)], timeout: Duration) -> io::Result<bool> {
    poll(descriptors, timeout.min(CHECK_PERIOD))
}

/// Waits until a descriptor is ready, a signal is pending or `timeout` expires. The caller must remove pending signals.
///
/// Without a poll file for signals, as on older agents, it returns after [`CHECK_PERIOD`] at the latest.
pub fn wait_or_signal(descriptors: &[(RawFd, Interest)], timeout: Duration) -> io::Result<()> {
    static SIGNALS: OnceLock<Option<File>> = OnceLock::new();

    let result = match SIGNALS.get_or_init(|| signals::poll_file().ok()) {
        Some(file) => poll(&[descriptors, &[(file.as_raw_fd(), Interest::Read)]].concat(), timeout),
        None => wait(descriptors, timeout),
    };
    result.map(drop)
}

/// Like [`wait_or_signal`], for a loop that calls [`signals::stop_requested`]. After the stop signal it is like [`wait`],
/// because further signals stay pending.
pub fn wait_or_stop(descriptors: &[(RawFd, Interest)], timeout: Duration) -> io::Result<()> {
    match signals::stop_requested() {
        None => wait_or_signal(descriptors, timeout),
        Some(_) => wait(descriptors, timeout).map(drop),
    }
}

fn poll(descriptors: &[(RawFd, Interest)], timeout: Duration) -> io::Result<bool> {
    if descriptors.is_empty() {
        std::thread::sleep(timeout);
        return Ok(false);
    }
    let events = |interest| if interest == Interest::Read { libc::POLLIN } else { libc::POLLOUT };
    let mut polled: Vec<_> =
        descriptors.iter().map(|&(fd, interest)| libc::pollfd { fd, events: events(interest), revents: 0 }).collect();
    // Round up so that the deadline has passed when the wait ends.
    let millis = i32::try_from(timeout.as_micros().div_ceil(1000)).unwrap_or(i32::MAX);
    // SAFETY: the pointer and the length are those of a vector that outlives the call.
    match unsafe { libc::poll(polled.as_mut_ptr(), polled.len() as libc::nfds_t, millis) } {
        -1 => Err(io::Error::last_os_error()),
        ready => Ok(ready > 0),
    }
}

/// Converts the result of a non-blocking operation: `None` means that it would block.
pub fn ready<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn authorities_are_split_or_rejected() {
        assert_eq!(split_authority("a.b"), Some(("a.b", None)));
        assert_eq!(split_authority("[::1]:80"), Some(("::1", Some(80))));
        for invalid in ["", ":80", "::1", "[::1", "[a]", "[::1]80", "a:", "a:65536", "a/b", "a b"] {
            assert_eq!(split_authority(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn connect_tries_every_address() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let addresses = [[127, 0, 0, 2].into(), address.ip()];
        let stream = connect(&addresses, address.port(), None, None, &mut || true).unwrap();
        assert_eq!(stream.peer_addr().unwrap(), address);
        let error = connect(&addresses[..1], address.port(), None, None, &mut || true).unwrap_err();
        assert_eq!(error.to_string(), "Connection refused");
    }
}
