//! A TCP connection as a [`Link`]. Each attempt to open it resolves the name again and tries every address.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, TcpStream};
use std::os::fd::{AsRawFd as _, RawFd};
use std::time::Duration;

use guest_support::net::{self, Interest, Lookup};

use super::{Link, LinkError, Wakeup};

/// Interval for polling a name lookup, which has no descriptor to wait for.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(10);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for connecting to one address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval at which the deadline of a connection attempt is checked.
const CONNECT_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The address of a TCP server.
#[derive(Clone, Debug, PartialEq)]
pub struct Address {
    /// A name or an IP address.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

impl Address {
    /// Parses `HOST[:PORT]`.
    pub fn parse(text: &str, default_port: u16) -> Option<Self> {
        let (host, port) = net::split_authority(text).filter(|(host, port)| host.len() <= 254 && *port != Some(0))?;
        Some(Self { host: host.to_ascii_lowercase(), port: port.unwrap_or(default_port) })
    }
}

/// A non-blocking byte stream.
pub trait Transport: Read + Write {}

impl<T: Read + Write> Transport for T {}

/// A function that wraps each new connection, for example in TLS.
pub type Layer = Box<dyn Fn(TcpStream) -> io::Result<Box<dyn Transport>>>;

enum State {
    Closed,
    Resolving { lookup: Lookup, deadline: Duration },
    Connecting { stream: TcpStream, deadline: Duration, untried: std::vec::IntoIter<IpAddr> },
    Open { stream: Box<dyn Transport>, descriptor: RawFd, unsent: Vec<u8> },
}

/// A link to a TCP server.
pub struct TcpLink {
    address: Address,
    state: State,
    layer: Option<Layer>,
    connect_timeout: Duration,
}

impl TcpLink {
    /// Creates a closed link.
    pub fn new(address: Address) -> Self {
        Self { address, state: State::Closed, layer: None, connect_timeout: CONNECT_TIMEOUT }
    }

    /// Passes all traffic through a layer. That may buffer data, so the link is also polled while it is open.
    pub fn with_layer(self, layer: Layer) -> Self {
        Self { layer: Some(layer), ..self }
    }

    /// Sets the timeout for connecting to one address.
    pub fn with_connect_timeout(self, connect_timeout: Duration) -> Self {
        Self { connect_timeout, ..self }
    }

    fn opened(&self, stream: TcpStream) -> io::Result<State> {
        let descriptor = stream.as_raw_fd();
        let stream = match &self.layer {
            Some(layer) => layer(stream)?,
            None => Box::new(stream),
        };
        Ok(State::Open { stream, descriptor, unsent: Vec::new() })
    }

    fn next_state(&self, state: State, now: Duration) -> Result<State, net::Error> {
        match state {
            State::Closed => match self.address.host.parse() {
                Ok(address) => self.connect(vec![address].into_iter(), None, now),
                Err(_) => {
                    Ok(State::Resolving { lookup: Lookup::start(&self.address.host)?, deadline: now + LOOKUP_TIMEOUT })
                }
            },
            State::Resolving { mut lookup, deadline } => match lookup.poll()? {
                Some(addresses) => self.connect(addresses.into_iter(), None, now),
                None if now >= deadline => Err(net::Error::TEMPORARY_FAILURE),
                None => Ok(State::Resolving { lookup, deadline }),
            },
            State::Connecting { stream, deadline, untried } => {
                if net::wait(&[(stream.as_raw_fd(), Interest::Write)], Duration::ZERO)? {
                    match stream.take_error()? {
                        None => Ok(self.opened(stream)?),
                        error => self.connect(untried, error, now),
                    }
                } else if now >= deadline {
                    self.connect(untried, Some(ErrorKind::TimedOut.into()), now)
                } else {
                    Ok(State::Connecting { stream, deadline, untried })
                }
            }
            State::Open { .. } => Ok(state),
        }
    }

    /// Starts to connect to the next address. `failure` is the error of the previous one.
    fn connect(
        &self,
        mut untried: std::vec::IntoIter<IpAddr>,
        mut failure: Option<io::Error>,
        now: Duration,
    ) -> Result<State, net::Error> {
        while let Some(address) = untried.next() {
            match net::start_connect((address, self.address.port).into(), None) {
                Ok(stream) => return Ok(State::Connecting { stream, deadline: now + self.connect_timeout, untried }),
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        Err(failure.map_or(net::Error::NameNotFound, net::Error::Io))
    }

    fn error(&self, error: impl Into<net::Error>) -> LinkError {
        LinkError(format!("{} port {}: {}", self.address.host, self.address.port, error.into()).into())
    }
}

impl Link for TcpLink {
    fn open(&mut self, now: Duration) -> Result<bool, LinkError> {
        let state = std::mem::replace(&mut self.state, State::Closed);
        self.state = self.next_state(state, now).map_err(|error| self.error(error))?;
        Ok(matches!(self.state, State::Open { .. }))
    }

    fn receive(&mut self) -> Result<Vec<u8>, LinkError> {
        let State::Open { stream, unsent, .. } = &mut self.state else { return Ok(Vec::new()) };

        let mut buffer = [0; 4096];
        match flush(stream, unsent).and_then(|()| net::ready(stream.read(&mut buffer))) {
            Ok(Some(0)) => Err(self.error(io::Error::other("connection closed by the peer"))),
            Ok(count) => Ok(buffer[..count.unwrap_or(0)].to_vec()),
            Err(error) => Err(self.error(error)),
        }
    }

    fn send(&mut self, bytes: &[u8]) -> Result<(), LinkError> {
        let State::Open { stream, unsent, .. } = &mut self.state else {
            return Err(self.error(io::Error::from(ErrorKind::NotConnected)));
        };

        unsent.extend(bytes);
        flush(stream, unsent).map_err(|error| self.error(error))
    }

    fn close(&mut self) {
        self.state = State::Closed;
    }

    fn register(&self, wakeup: &mut Wakeup) {
        match &self.state {
            State::Closed => {}
            State::Resolving { .. } => wakeup.within(LOOKUP_INTERVAL),
            State::Connecting { stream, .. } => {
                wakeup.descriptors.push((stream.as_raw_fd(), Interest::Write));
                wakeup.within(CONNECT_CHECK_INTERVAL);
            }
            // During a handshake, unsent bytes wait for input although the socket is writable.
            State::Open { descriptor, .. } if self.layer.is_some() => {
                wakeup.descriptors.push((*descriptor, Interest::Read));
                wakeup.within(CONNECT_CHECK_INTERVAL);
            }
            State::Open { descriptor, unsent, .. } => {
                let interest = if unsent.is_empty() { Interest::Read } else { Interest::Write };
                wakeup.descriptors.push((*descriptor, interest));
            }
        }
    }
}

fn flush(stream: &mut dyn Write, unsent: &mut Vec<u8>) -> io::Result<()> {
    while !unsent.is_empty()
        && let Some(count @ 1..) = net::ready(stream.write(unsent))?
    {
        unsent.drain(..count);
    }
    net::ready(stream.flush()).map(drop)
}
