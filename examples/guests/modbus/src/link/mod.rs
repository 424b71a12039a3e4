//! Non-blocking byte streams that can be reopened.

#[cfg(test)]
pub(crate) mod fake;
mod serial;
mod tcp;

use std::os::fd::RawFd;
use std::time::Duration;

use guest_support::net::Interest;

pub(crate) use self::serial::SerialLink;
pub(crate) use self::tcp::{Address, TcpLink};

/// Interval for polling serial ports and name lookups, which have no descriptor to wait for.
const TICK: Duration = Duration::from_millis(2);

/// A failure of a link. The message names the peer.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct LinkError(std::rc::Rc<str>);

/// A byte stream to a peer. After an error, the caller must [`close`](Self::close) it.
pub(crate) trait Link {
    /// Starts or continues to open the link, and returns whether it is open. An attempt ends within a bounded time.
    fn open(&mut self, now: Duration) -> Result<bool, LinkError>;

    /// Returns some of the bytes that have arrived, which is none unless the link is open.
    fn receive(&mut self) -> Result<Vec<u8>, LinkError>;

    /// Sends bytes over an open link. Later calls send the part that the peer does not accept at once.
    fn send(&mut self, bytes: &[u8]) -> Result<(), LinkError>;

    fn close(&mut self);

    /// Adds the conditions under which the link can make progress.
    fn register(&self, wakeup: &mut Wakeup);
}

/// The conditions that end the main loop's next wait.
pub(crate) struct Wakeup {
    pub(crate) descriptors: Vec<(RawFd, Interest)>,
    pub(crate) timeout: Duration,
}

impl Wakeup {
    pub(crate) fn within(&mut self, timeout: Duration) {
        self.timeout = self.timeout.min(timeout);
    }
}
