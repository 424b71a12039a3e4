//! The connection between a subcommand and the running poller.
//!
//! The poller listens on a loopback port, and writes that port and a random token to a file in its container. Only
//! `exec` can therefore use it, also with `hostNetwork`. A request is one line of the token and the arguments,
//! separated by NUL. The response is the output, a NUL and the error message, if there is one.

use std::fs;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use guest_support::net::{self, Interest, Wakeup};
use husk_guest::signals;

use super::session::Session;
use crate::bus::Event;
use crate::buses::Buses;
use crate::map::{Endpoint, Map};
use crate::settings::Settings;

/// Maximum number of concurrent subcommands. Others wait in the listen backlog.
const MAX_CONNECTIONS: usize = 4;
const MAX_REQUEST: usize = 1024;

/// Amount of unsent output at which a subcommand is ended.
const MAX_OUTPUT: usize = 64 << 10;

/// Time for sending the request, and for reading the end of the response.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the places of the token file. The second serves a container with a read-only root.
fn token_files(settings: &Settings) -> [String; 2] {
    ["/tmp", &settings.state_dir].map(|directory| format!("{directory}/modbus-{}.control", settings.listen.port()))
}

/// Connects to the poller, or returns `None` if this container has none.
pub(super) fn connect(settings: &Settings) -> io::Result<Option<TcpStream>> {
    let connection = token_files(settings).iter().find_map(|file| {
        let text = fs::read_to_string(file).ok()?;
        let (port, token) = text.split_once(' ')?;
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port.parse().ok()?)).ok()?;
        stream.write_all(token.as_bytes()).ok().map(|()| stream)
    });

    if connection.is_none() && TcpListener::bind(settings.listen).is_err() {
        let remedy = "run this in its container, and make /tmp or STATE_DIR writable there";
        return Err(io::Error::other(format!("cannot reach the poller on {}; {remedy}", settings.listen)));
    }
    Ok(connection)
}

/// Sends the arguments, and prints the output as it arrives.
pub(super) fn relay(mut stream: TcpStream, arguments: &[&str]) -> io::Result<()> {
    stream.write_all(format!("\0{}\n", arguments.join("\0")).as_bytes())?;
    stream.set_nonblocking(true)?;

    let mut received = Vec::new();
    let mut buffer = [0; 1024];
    while signals::stop_requested().is_none() {
        match (net::ready(stream.read(&mut buffer))?, &received[..]) {
            (None, _) => net::wait_or_stop(&[(stream.as_raw_fd(), Interest::Read)], Duration::MAX)?,
            (Some(0), []) => return Err(io::Error::other("the poller closed the connection; check its log")),
            (Some(0), [_]) => break,
            (Some(0), [_, message @ ..]) => return Err(io::Error::other(String::from_utf8_lossy(message))),
            (Some(count), _) => received.extend_from_slice(&buffer[..count]),
        }

        let output = received.iter().position(|&byte| byte == 0).unwrap_or(received.len());
        io::stdout().write_all(received.drain(..output).as_slice())?;
    }
    Ok(())
}

enum State {
    Reading(Vec<u8>),
    Running(Box<Session>),
    Closing,
}

struct Connection {
    id: u64,
    stream: TcpStream,
    state: State,
    unsent: Vec<u8>,
    /// The time at which the connection is closed, unless its session is running.
    deadline: Duration,
}

/// The poller's side.
pub(crate) struct Control {
    listener: TcpListener,
    token: String,
    connections: Vec<Connection>,
    accepted: u64,
}

impl Control {
    pub(crate) fn listen(settings: &Settings) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;

        let random = RandomState::new();
        let token = format!("{:016x}{:016x}", random.hash_one(0), random.hash_one(1));
        let text = format!("{} {token}", listener.local_addr()?.port());
        let [first, second] = token_files(settings);
        fs::write(first, &text).or_else(|_| fs::write(second, &text))?;
        Ok(Self { listener, token, connections: Vec::new(), accepted: 0 })
    }

    pub(crate) fn observe(&mut self, bus: &Endpoint, event: &Event, now: Duration) {
        self.sessions().for_each(|session| session.observe(bus, event, now));
    }

    /// Makes progress without blocking.
    pub(crate) fn advance(&mut self, map: &Map, buses: &mut Buses, now: Duration, wakeup: &mut Wakeup) {
        let accepted = self.accept(now);
        self.connections.retain_mut(|connection| {
            connection.receive(&self.token, map, now).and_then(|()| connection.advance(buses, now, wakeup)).is_ok()
        });
        buses.is_traced = self.sessions().any(|session| session.is_trace());

        // After a failed `accept`, the listener would be ready again at once.
        if accepted.is_ok() && self.connections.len() < MAX_CONNECTIONS {
            wakeup.descriptors.push((self.listener.as_raw_fd(), Interest::Read));
        }
    }

    fn accept(&mut self, now: Duration) -> io::Result<()> {
        if self.connections.len() < MAX_CONNECTIONS
            && let Some((stream, _)) = net::ready(self.listener.accept())?
        {
            stream.set_nonblocking(true)?;
            self.accepted += 1;

            let state = State::Reading(Vec::new());
            let deadline = now + IDLE_TIMEOUT;
            self.connections.push(Connection { id: self.accepted, stream, state, unsent: Vec::new(), deadline });
        }
        Ok(())
    }

    fn sessions(&mut self) -> impl Iterator<Item = &mut Session> {
        self.connections.iter_mut().filter_map(|connection| match &mut connection.state {
            State::Running(session) => Some(&mut **session),
            _ => None,
        })
    }
}

impl Connection {
    /// Reads the request. Fails once the subcommand has closed the connection, which cancels its session.
    fn receive(&mut self, token: &str, map: &Map, now: Duration) -> io::Result<()> {
        let mut buffer = [0; MAX_REQUEST];
        let request = match (net::ready(self.stream.read(&mut buffer))?, &mut self.state) {
            (None, _) => return Ok(()),
            (Some(count @ 1..), State::Reading(request)) if request.len() + count <= MAX_REQUEST => {
                request.extend_from_slice(&buffer[..count]);
                String::from_utf8_lossy(request).into_owned()
            }
            _ => return Err(ErrorKind::ConnectionAborted.into()),
        };

        let Some(line) = request.strip_suffix('\n') else { return Ok(()) };
        let words: Vec<_> = line.split('\0').collect();
        if words[0] != token {
            return Err(ErrorKind::PermissionDenied.into());
        }

        match Session::new(self.id, &words[1..], map, now) {
            Ok(session) => self.state = State::Running(Box::new(session)),
            Err(error) => self.finish(&error.to_string()),
        }
        Ok(())
    }

    fn advance(&mut self, buses: &mut Buses, now: Duration, wakeup: &mut Wakeup) -> io::Result<()> {
        if let State::Running(session) = &mut self.state {
            session.advance(buses, now, wakeup);
            self.unsent.extend(std::mem::take(&mut session.output).into_bytes());
            self.deadline = now + IDLE_TIMEOUT;

            if let Some(result) = session.result.take() {
                self.finish(&result.err().map(|error| error.to_string()).unwrap_or_default());
            } else if self.unsent.len() > MAX_OUTPUT {
                self.finish("the frames arrive faster than they are read; trace a single device");
            }
        }

        if !self.unsent.is_empty() {
            let count = net::ready(self.stream.write(&self.unsent))?;
            self.unsent.drain(..count.unwrap_or(0));

            // The subcommand closes the connection once it has read everything.
            if self.unsent.is_empty() && matches!(self.state, State::Closing) {
                self.stream.shutdown(std::net::Shutdown::Write)?;
            }
        }
        if now >= self.deadline {
            return Err(ErrorKind::TimedOut.into());
        }

        let interest = if self.unsent.is_empty() { Interest::Read } else { Interest::Write };
        wakeup.descriptors.push((self.stream.as_raw_fd(), interest));
        Ok(())
    }

    fn finish(&mut self, error: &str) {
        self.unsent.push(0);
        self.unsent.extend(error.as_bytes());
        self.state = State::Closing;
    }
}
