//! Non-blocking byte streams that can be reopened.

pub mod fake;
mod tcp;

use std::time::Duration;

pub use guest_support::net::Wakeup;

pub use self::tcp::{Address, Layer, TcpLink, Transport};

/// A failure of a link. The message names the peer.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{0}")]
pub struct LinkError(pub std::rc::Rc<str>);

/// A byte stream to a peer. After an error, the caller must [`close`](Self::close) it.
pub trait Link {
    /// Starts or continues to open the link, and returns whether it is open. An attempt ends within a bounded time.
    fn open(&mut self, now: Duration) -> Result<bool, LinkError>;

    /// Returns some of the bytes that have arrived, which is none unless the link is open.
    fn receive(&mut self) -> Result<Vec<u8>, LinkError>;

    /// Sends bytes over an open link. Later calls send the part that the peer does not accept at once.
    fn send(&mut self, bytes: &[u8]) -> Result<(), LinkError>;

    /// Closes the link, and discards unsent bytes.
    fn close(&mut self);

    /// Adds the conditions under which the link can make progress.
    fn register(&self, wakeup: &mut Wakeup);
}
