//! A small HTTP/1.1 server, with one request per connection.
//!
//! A guest has one thread. No socket blocks, so a slow client delays neither other clients nor the probes.

use std::ffi::{c_int, c_short, c_ulong};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

/// Maximum size of a request, with its body.
const MAX_REQUEST: usize = 64 * 1024;
/// Maximum number of open connections. A further one replaces the oldest.
const MAX_CONNECTIONS: usize = 64;
/// Timeout for a request and its response. Keep it below `terminationGracePeriodSeconds`.
const TIMEOUT: Duration = Duration::from_secs(10);

const POLLIN: c_short = 1;
const POLLOUT: c_short = if cfg!(target_os = "wasi") { 2 } else { 4 };

/// C's `struct pollfd`: the descriptor, the requested events and the returned ones.
#[repr(C)]
struct PollFd(c_int, c_short, c_short);

unsafe extern "C" {
    fn poll(fds: *mut PollFd, count: c_ulong, timeout: c_int) -> c_int;
}

/// A complete request.
pub struct Request<'a> {
    pub method: &'a str,
    /// The path, without the query.
    pub path: &'a str,
    pub body: &'a [u8],
}

/// A response in plain text.
pub struct Response {
    status: u16,
    body: Vec<u8>,
}

impl Response {
    pub fn new(status: u16, body: impl Into<Vec<u8>>) -> Self {
        Self { status, body: body.into() }
    }

    fn head(&self) -> Vec<u8> {
        let headers = "Content-Type: text/plain; charset=utf-8\r\nConnection: close";
        format!("HTTP/1.1 {} \r\n{headers}\r\nContent-Length: {}\r\n\r\n", self.status, self.body.len()).into()
    }
}

/// A listener and its connections.
pub struct Server {
    listener: Option<TcpListener>,
    connections: Vec<Connection>,
}

impl Server {
    pub fn bind(address: &str) -> io::Result<Self> {
        let listener = TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        Ok(Self { listener: Some(listener), connections: Vec::new() })
    }

    /// Waits up to `timeout` for a socket, and calls `handle` for each complete request.
    pub fn poll(&mut self, timeout: Duration, mut handle: impl FnMut(&Request) -> Response) {
        let listener = self.listener.iter().map(|listener| PollFd(listener.as_raw_fd(), POLLIN, 0));
        let mut sockets: Vec<_> = listener.chain(self.connections.iter().map(Connection::interest)).collect();
        // SAFETY: the pointer and the count describe `sockets`.
        unsafe { poll(sockets.as_mut_ptr(), sockets.len() as c_ulong, timeout.as_millis() as c_int) };

        if let Some(Ok((stream, _))) = self.listener.as_ref().map(TcpListener::accept)
            && stream.set_nonblocking(true).is_ok()
        {
            self.connections.push(Connection { stream, opened: Instant::now(), input: Vec::new(), output: Vec::new() });
        }

        self.connections.retain_mut(|connection| {
            let is_waiting = connection.advance(&mut handle).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
            is_waiting && connection.opened.elapsed() < TIMEOUT
        });
        if self.connections.len() > MAX_CONNECTIONS {
            self.connections.remove(0);
        }
    }

    /// Closes the listener, and serves the open connections to their end.
    pub fn finish(mut self, mut handle: impl FnMut(&Request) -> Response) {
        self.listener = None;
        while !self.connections.is_empty() {
            self.poll(Duration::from_secs(1), &mut handle);
        }
    }
}

struct Connection {
    stream: TcpStream,
    opened: Instant,
    input: Vec<u8>,
    /// The unsent part of the response. It is empty until the request is complete.
    output: Vec<u8>,
}

impl Connection {
    fn interest(&self) -> PollFd {
        PollFd(self.stream.as_raw_fd(), if self.output.is_empty() { POLLIN } else { POLLOUT }, 0)
    }

    /// Reads the request and writes the response. After `WouldBlock`, the next call continues.
    fn advance(&mut self, handle: &mut impl FnMut(&Request) -> Response) -> io::Result<()> {
        while self.output.is_empty() {
            let mut buffer = [0; 4096];
            match self.stream.read(&mut buffer)? {
                0 => return Ok(()),
                count => self.input.extend(&buffer[..count]),
            }

            self.output = match parse(&self.input) {
                Ok(None) => continue,
                Ok(Some(request)) if request.method == "HEAD" => handle(&request).head(),
                Ok(Some(request)) => {
                    let response = handle(&request);
                    [response.head(), response.body].concat()
                }
                Err(status) => Response::new(status, "").head(),
            };
        }

        while !self.output.is_empty() {
            match self.stream.write(&self.output)? {
                0 => return Err(ErrorKind::WouldBlock.into()),
                count => drop(self.output.drain(..count)),
            }
        }
        Ok(())
    }
}

/// Returns the request, `None` if it is incomplete, or the status that rejects it.
fn parse(input: &[u8]) -> Result<Option<Request<'_>>, u16> {
    let Some(end) = input.windows(4).position(|bytes| bytes == b"\r\n\r\n") else {
        return if input.len() > MAX_REQUEST { Err(431) } else { Ok(None) };
    };

    let mut lines = str::from_utf8(&input[..end]).unwrap_or_default().lines();
    let words: Vec<&str> = lines.next().unwrap_or_default().split(' ').collect();
    let [method, target, _version] = words[..] else { return Err(400) };

    let mut length = 0;
    for (name, value) in lines.filter_map(|line| line.split_once(':')) {
        if name.eq_ignore_ascii_case("transfer-encoding") {
            return Err(411);
        } else if name.eq_ignore_ascii_case("content-length") {
            length = value.trim().parse().or(Err(400_u16))?;
        }
    }
    if end.saturating_add(length) > MAX_REQUEST {
        return Err(413);
    }

    let path = target.split('?').next().unwrap_or(target);
    Ok(input[end + 4..].get(..length).map(|body| Request { method, path, body }))
}
