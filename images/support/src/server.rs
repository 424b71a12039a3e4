//! A single-threaded HTTP server: one loop waits for the sockets and for stop signals.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::os::fd::AsRawFd as _;
use std::time::{Duration, Instant};

use husk_guest::{Signal, signals};

use crate::http::{Rejected, Request, Response};
use crate::net::{self, Interest, Wakeup};

/// Time after which an idle connection is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum number of concurrent connections. Others wait in the listen backlog.
const MAX_CONNECTIONS: usize = 128;

/// Information about a request that is passed to the handler.
#[derive(Debug)]
pub struct Context {
    /// The client's address.
    pub peer: IpAddr,
    /// Whether a stop signal has arrived, after which the server accepts no new connections.
    pub is_draining: bool,
}

/// Serves until a stop signal arrives, finishes the requests in progress for at most `drain`, and returns the signal.
pub fn serve(
    listener: TcpListener,
    drain: Duration,
    mut handler: impl FnMut(&Request, &Context) -> Response,
) -> io::Result<Signal> {
    serve_beside(listener, drain, &mut (), |(), request, context| handler(request, context), |()| None)
}

/// Like `serve`, but also calls `work` until the stop signal arrives: once immediately, then at the time that the
/// previous call returned. Requests wait while `work` runs.
pub fn serve_beside<S>(
    listener: TcpListener,
    drain: Duration,
    state: &mut S,
    mut handler: impl FnMut(&mut S, &Request, &Context) -> Response,
    mut work: impl FnMut(&mut S) -> Option<Instant>,
) -> io::Result<Signal> {
    let mut due = Some(Instant::now());
    listener.set_nonblocking(true)?;
    let mut listener = Some(listener);
    let mut connections: Vec<Connection> = Vec::new();
    let mut stop: Option<(Signal, Instant)> = None;
    loop {
        if stop.is_none()
            && let Some(signal) = signals::stop_requested()
        {
            stop = Some((signal, Instant::now() + drain));
            // Closing the listener makes the kernel, or the node, refuse new connections.
            listener = None;
        }
        if let Some(listener) = listener.as_ref().filter(|_| connections.len() < MAX_CONNECTIONS) {
            accept(listener, &mut connections)?;
        }
        let is_draining = stop.is_some();
        if !is_draining && due.is_some_and(|due| due <= Instant::now()) {
            due = work(state);
        }
        let now = Instant::now();
        let mut answer = |request: &Request, context: &Context| handler(state, request, context);
        connections.retain_mut(|connection| connection.advance(now, is_draining, &mut answer));
        if let Some((signal, end)) = stop
            && (connections.is_empty() || end <= now)
        {
            return Ok(signal);
        }

        let mut wakeup = Wakeup::default();
        let listener = listener.as_ref().filter(|_| connections.len() < MAX_CONNECTIONS);
        wakeup.descriptors.extend(listener.map(|listener| (listener.as_raw_fd(), Interest::Read)));
        connections.iter().for_each(|connection| connection.register(&mut wakeup));
        if let Some(due) = due.filter(|_| !is_draining) {
            wakeup.within(due.saturating_duration_since(now));
        }

        if net::wait_or_stop(&wakeup.descriptors, wakeup.timeout).is_err() {
            // Avoid a busy loop if `poll` fails.
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

/// A server for a guest that has its own poll loop.
pub struct Server {
    listener: TcpListener,
    connections: Vec<Connection>,
    /// Whether to wait for new connections. After a failed `accept`, the listener would be ready again at once.
    is_accepting: bool,
}

impl Server {
    /// Creates a server, and makes the listener non-blocking.
    pub fn new(listener: TcpListener) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        Ok(Self { listener, connections: Vec::new(), is_accepting: true })
    }

    /// Accepts connections and serves requests without blocking.
    pub fn advance(&mut self, mut handler: impl FnMut(&Request) -> Response) {
        let accepted = accept(&self.listener, &mut self.connections);

        let now = Instant::now();
        self.connections.retain_mut(|connection| connection.advance(now, false, &mut |request, _| handler(request)));
        self.is_accepting = accepted.is_ok() && self.connections.len() < MAX_CONNECTIONS;
    }

    /// Adds the conditions under which [`advance`](Self::advance) must be called again.
    pub fn register(&self, wakeup: &mut Wakeup) {
        self.connections.iter().for_each(|connection| connection.register(wakeup));
        if self.is_accepting {
            wakeup.descriptors.push((self.listener.as_raw_fd(), Interest::Read));
        } else {
            wakeup.within(net::CHECK_PERIOD);
        }
    }
}

fn accept(listener: &TcpListener, connections: &mut Vec<Connection>) -> io::Result<()> {
    while connections.len() < MAX_CONNECTIONS {
        match listener.accept() {
            Ok((stream, peer)) => {
                // Drop a connection that cannot be made non-blocking, because it would stall all others.
                if stream.set_nonblocking(true).is_ok() {
                    connections.push(Connection::new(stream, peer.ip()));
                }
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            Err(error) if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::ConnectionAborted) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

enum State {
    Reading,
    /// A response that is being delayed.
    Holding {
        due: Instant,
        bytes: Vec<u8>,
        keeps_alive: bool,
    },
    Writing {
        bytes: Vec<u8>,
        written: usize,
        keeps_alive: bool,
    },
}

struct Connection {
    stream: TcpStream,
    peer: IpAddr,
    received: Vec<u8>,
    state: State,
    last_activity: Instant,
}

impl Connection {
    fn new(stream: TcpStream, peer: IpAddr) -> Connection {
        Connection { stream, peer, received: Vec::new(), state: State::Reading, last_activity: Instant::now() }
    }

    fn register(&self, wakeup: &mut Wakeup) {
        let interest = match self.state {
            State::Reading => Interest::Read,
            State::Holding { due, .. } => return wakeup.within(due.saturating_duration_since(Instant::now())),
            State::Writing { .. } => Interest::Write,
        };
        wakeup.descriptors.push((self.stream.as_raw_fd(), interest));
        wakeup.within(IDLE_TIMEOUT.saturating_sub(self.last_activity.elapsed()));
    }

    /// Makes as much progress as possible without blocking. Returns `false` when the connection is finished.
    fn advance(
        &mut self,
        now: Instant,
        is_draining: bool,
        handler: &mut impl FnMut(&Request, &Context) -> Response,
    ) -> bool {
        loop {
            match &mut self.state {
                State::Reading => {
                    let is_open = match self.receive(now) {
                        Ok(is_open) => is_open,
                        Err(_) => return false,
                    };
                    match Request::parse(&self.received) {
                        Ok(Some((request, length))) => {
                            self.received.drain(..length);
                            self.answer(&request, now, is_draining, handler);
                        }
                        Ok(None) => {
                            let is_idle = now.duration_since(self.last_activity) > IDLE_TIMEOUT;
                            // No request has started, so closing the connection interrupts nothing.
                            let is_done = is_draining && self.received.is_empty();
                            return is_open && !is_idle && !is_done;
                        }
                        Err(Rejected(status)) => {
                            let bytes = Response::status(status).to_bytes(true, false);
                            self.state = State::Writing { bytes, written: 0, keeps_alive: false };
                        }
                    }
                }
                State::Holding { due, .. } if *due > now => return true,
                State::Holding { bytes, keeps_alive, .. } => {
                    self.state = State::Writing { bytes: std::mem::take(bytes), written: 0, keeps_alive: *keeps_alive };
                }
                State::Writing { bytes, written, keeps_alive } => match self.stream.write(&bytes[*written..]) {
                    Ok(count) if count > 0 => {
                        *written += count;
                        self.last_activity = now;
                        if *written == bytes.len() {
                            if !*keeps_alive || is_draining {
                                // The peer sees the end of the data rather than a reset.
                                let _ = self.stream.shutdown(std::net::Shutdown::Write);
                                return false;
                            }
                            self.state = State::Reading;
                        }
                    }
                    Err(error) if error.kind() == ErrorKind::WouldBlock => {
                        return now.duration_since(self.last_activity) <= IDLE_TIMEOUT;
                    }
                    Err(error) if error.kind() == ErrorKind::Interrupted => {}
                    Ok(_) | Err(_) => return false,
                },
            }
        }
    }

    /// Reads the available bytes. Returns `false` if the peer has closed the connection.
    fn receive(&mut self, now: Instant) -> io::Result<bool> {
        let mut buffer = [0; 4096];
        while self.received.len() <= crate::http::MAX_HEAD {
            match self.stream.read(&mut buffer) {
                Ok(0) => return Ok(false),
                Ok(count) => {
                    self.received.extend(&buffer[..count]);
                    self.last_activity = now;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    fn answer(
        &mut self,
        request: &Request,
        now: Instant,
        is_draining: bool,
        handler: &mut impl FnMut(&Request, &Context) -> Response,
    ) {
        let context = Context { peer: self.peer, is_draining };
        let response = match request.method.as_str() {
            "GET" | "HEAD" => handler(request, &context),
            _ => Response::status(405),
        };
        let keeps_alive = request.keeps_alive() && !is_draining;
        let bytes = response.to_bytes(request.method != "HEAD", keeps_alive);
        self.last_activity = now;
        self.state = State::Holding { due: now + response.delay, bytes, keeps_alive };
    }
}
