//! Outgoing TCP and UDP for core modules, on microcontrollers and on Linux. Components use `std::net`.
//!
//! The node, or a board's gateway, resolves the name, applies the pod's NetworkPolicies, and adds the TLS that the pod
//! declares. Each call blocks, and no signal interrupts it.
//!
//! ```no_run
//! use core::time::Duration;
//! use husk_guest::socket::{Protocol, Socket};
//!
//! let mut socket = Socket::open(Protocol::Udp, "collector", 9000)?;
//! socket.send(b"21.5")?;
//! let mut buffer = [0; 16];
//! let reply = socket.receive(&mut buffer, Some(Duration::from_secs(2)))?;
//! # Ok::<(), husk_guest::socket::Error>(())
//! ```

use core::fmt;
use core::time::Duration;

/// On a board: the maximum number of bytes of a host name or a datagram.
pub const MAX_DATA: usize = 192;

#[cfg(target_family = "wasm")]
mod node {
    #[link(wasm_import_module = "husk:net")]
    unsafe extern "C" {
        pub(super) fn open(protocol: i32, host: *const u8, length: usize, port: u32) -> i32;
        pub(super) fn send(socket: i32, bytes: *const u8, length: usize) -> i32;
        pub(super) fn receive(socket: i32, room: *mut u8, length: usize, timeout_ms: i64) -> i32;
        pub(super) fn close(socket: i32) -> i32;
    }
}

/// A native program has no node. The linker would take the imports for the C library's functions of the same names.
#[cfg(not(target_family = "wasm"))]
mod node {
    const UNREACHABLE: i32 = -4;

    pub(super) unsafe fn open(_: i32, _: *const u8, _: usize, _: u32) -> i32 {
        UNREACHABLE
    }

    pub(super) unsafe fn send(_: i32, _: *const u8, _: usize) -> i32 {
        UNREACHABLE
    }

    pub(super) unsafe fn receive(_: i32, _: *mut u8, _: usize, _: i64) -> i32 {
        UNREACHABLE
    }

    pub(super) unsafe fn close(_: i32) -> i32 {
        UNREACHABLE
    }
}

/// A transport protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// A stream.
    Tcp = 0,
    /// Datagrams, to and from one peer.
    Udp = 1,
}

/// The cause of a failed call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Error {
    /// The peer has ended the stream, or the gateway has restarted or lost the board.
    Closed,
    /// The host name or the port is not valid, or the buffer is empty.
    Invalid,
    /// The name has no address.
    UnknownHost,
    /// There is no route or no gateway, the connection has broken, or its TLS handshake has failed.
    Unreachable,
    /// A policy forbids the connection, or on a board the caller is a probe or a hook.
    Denied,
    /// Nothing listens on the port.
    Refused,
    /// The time has run out.
    Timeout,
    /// The datagram is too long.
    TooLong,
    /// The instance has too many sockets.
    TooMany,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Closed => "the socket is closed",
            Self::Invalid => "invalid argument",
            Self::UnknownHost => "unknown host",
            Self::Unreachable => "the peer is unreachable",
            Self::Denied => "denied by a policy",
            Self::Refused => "connection refused",
            Self::Timeout => "timed out",
            Self::TooLong => "the datagram is too long",
            Self::TooMany => "too many sockets",
        })
    }
}

impl core::error::Error for Error {}

fn check(result: i32) -> Result<usize, Error> {
    usize::try_from(result).map_err(|_| match result {
        -1 => Error::Closed,
        -2 => Error::Invalid,
        -3 => Error::UnknownHost,
        -5 => Error::Denied,
        -6 => Error::Refused,
        -7 => Error::Timeout,
        -8 => Error::TooLong,
        -9 => Error::TooMany,
        _ => Error::Unreachable,
    })
}

/// A connected socket, which is closed on drop. An instance can have eight.
#[derive(Debug)]
pub struct Socket(i32);

impl Socket {
    /// Connects to a name or an address.
    ///
    /// # Errors
    /// Fails if there is no connection within 30 seconds.
    pub fn open(protocol: Protocol, host: &str, port: u16) -> Result<Self, Error> {
        // SAFETY: the host only reads the name.
        let socket = unsafe { node::open(protocol as i32, host.as_ptr(), host.len(), port.into()) };
        check(socket).map(|_| Self(socket))
    }

    /// Sends one datagram, or all of the bytes on a stream.
    ///
    /// # Errors
    /// After a failure, a part of the bytes may have been sent on a stream.
    pub fn send(&mut self, mut bytes: &[u8]) -> Result<(), Error> {
        loop {
            // SAFETY: the host only reads the slice.
            let sent = check(unsafe { node::send(self.0, bytes.as_ptr(), bytes.len()) })?;
            bytes = bytes.get(sent..).unwrap_or_default();
            if bytes.is_empty() {
                return Ok(());
            }
        }
    }

    /// Receives a datagram, whose excess is dropped, or the next bytes of a stream, which are none at its end. A
    /// `timeout` of `None` waits indefinitely.
    ///
    /// # Errors
    /// The socket remains usable after [`Error::Timeout`].
    pub fn receive<'a>(&mut self, buffer: &'a mut [u8], timeout: Option<Duration>) -> Result<&'a [u8], Error> {
        let timeout = crate::sys::milliseconds(timeout);
        // SAFETY: the host writes at most the given number of bytes to the buffer.
        let length = check(unsafe { node::receive(self.0, buffer.as_mut_ptr(), buffer.len(), timeout) })?;
        buffer.get(..length).ok_or(Error::Invalid)
    }

    /// Fills the buffer from a stream. The timeout applies to each wait.
    ///
    /// # Errors
    /// Returns [`Error::Closed`] if the stream ends first.
    pub fn receive_exact(&mut self, mut buffer: &mut [u8], timeout: Option<Duration>) -> Result<(), Error> {
        while !buffer.is_empty() {
            match self.receive(buffer, timeout)?.len() {
                0 => return Err(Error::Closed),
                length => buffer = buffer.get_mut(length..).unwrap_or_default(),
            }
        }
        Ok(())
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        // SAFETY: the call takes no pointer.
        unsafe { node::close(self.0) };
    }
}
