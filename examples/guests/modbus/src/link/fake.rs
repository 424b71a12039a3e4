//! A link whose peer is the test.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use super::{Link, LinkError, Wakeup};

#[derive(Default)]
pub(crate) struct Wire {
    pub(crate) incoming: Vec<u8>,
    pub(crate) sent: Vec<u8>,
    pub(crate) is_cut: bool,
    pub(crate) closes: usize,
}

pub(crate) type FakeLink = Rc<RefCell<Wire>>;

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
