//! Operations on non-blocking sockets.

use std::io::{self, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::fd::{AsRawFd as _, RawFd};
use std::time::Duration;

use guest_support::net::{self, Interest};

/// Pause after a failed `accept`, which would otherwise fail again at once.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// The events that end the driver's next wait.
pub(super) type Interests = Vec<(RawFd, Interest)>;

pub(super) struct Listener {
    socket: TcpListener,
    paused_until: Duration,
}

impl Listener {
    pub(super) fn new(socket: TcpListener) -> Self {
        Self { socket, paused_until: Duration::ZERO }
    }

    /// Returns whether the listener has not resumed after a failed `accept`.
    pub(super) fn is_paused(&self) -> bool {
        !self.paused_until.is_zero()
    }

    /// Accepts a connection if one is waiting, and registers for the next one.
    pub(super) fn accept(&mut self, interests: &mut Interests, now: Duration) -> Option<TcpStream> {
        if now < self.paused_until {
            return None;
        }
        self.paused_until = Duration::ZERO;
        interests.push((self.socket.as_raw_fd(), Interest::Read));

        let accepted = net::ready(self.socket.accept()).inspect_err(|_| self.paused_until = now + ACCEPT_RETRY);
        let (stream, _) = accepted.ok()??;
        stream.set_nonblocking(true).ok()?;
        Some(stream)
    }
}

/// Writes as much as the socket accepts, and removes it from `output`.
pub(super) fn flush(mut stream: &TcpStream, output: &mut Vec<u8>) -> io::Result<()> {
    while !output.is_empty() {
        let Some(count @ 1..) = net::ready(stream.write(output))? else { return Ok(()) };
        output.drain(..count);
    }

    output.shrink_to_fit();
    Ok(())
}
