//! A link whose peer is the test.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use super::{Link, LinkError, Wakeup};

/// The state of a [`FakeLink`].
#[derive(Default)]
pub struct Wire {
    /// The bytes that the link has yet to receive.
    pub incoming: Vec<u8>,
    /// The bytes that the link has sent.
    pub sent: Vec<u8>,
    /// Whether opening and receiving fail.
    pub is_cut: bool,
    /// Number of times that the link was closed.
    pub closes: usize,
}

/// A link in memory. Clones share their [`Wire`].
pub type FakeLink = Rc<RefCell<Wire>>;

impl Link for FakeLink {
    fn open(&mut self, _: Duration) -> Result<bool, LinkError> {
        if self.borrow().is_cut { Err(LinkError("cut".into())) } else { Ok(true) }
    }

    fn receive(&mut self) -> Result<Vec<u8>, LinkError> {
        self.open(Duration::ZERO)?;
        Ok(std::mem::take(&mut self.borrow_mut().incoming))
    }

    fn send(&mut self, bytes: &[u8]) -> Result<(), LinkError> {
        self.borrow_mut().sent.extend(bytes);
        Ok(())
    }

    fn close(&mut self) {
        self.borrow_mut().closes += 1;
    }

    fn register(&self, _: &mut Wakeup) {}
}
