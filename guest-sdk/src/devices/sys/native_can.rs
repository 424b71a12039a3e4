//! The mock CAN bus.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use super::{Device, claim, find, wait};
use crate::devices::{CanError, CanFilter, CanFrame, OpenErrorKind};

/// The test's handle to a mock CAN bus, which acts as the other nodes.
#[derive(Clone, Debug, Default)]
pub struct CanPeer(Rc<RefCell<State>>);

#[derive(Debug, Default)]
struct State {
    to_guest: VecDeque<Result<CanFrame, CanError>>,
    from_guest: Vec<CanFrame>,
    filters: Option<Vec<CanFilter>>,
    send_error: Option<CanError>,
}

impl CanPeer {
    /// Sends a frame to the guest.
    pub fn send(&self, frame: CanFrame) {
        self.0.borrow_mut().to_guest.push_back(Ok(frame));
    }

    /// Queues an error, which the guest receives once, after the frames that were sent before.
    pub fn fail_receive(&self, error: CanError) {
        self.0.borrow_mut().to_guest.push_back(Err(error));
    }

    /// Makes all later transmissions of the guest fail with this error. `None` lets them succeed again.
    pub fn fail_sends(&self, error: Option<CanError>) {
        self.0.borrow_mut().send_error = error;
    }

    /// Removes and returns the frames that the guest has sent.
    pub fn take(&self) -> Vec<CanFrame> {
        std::mem::take(&mut self.0.borrow_mut().from_guest)
    }
}

/// Claims a mock CAN bus.
pub fn can(name: &str) -> CanPeer {
    let peer = CanPeer::default();
    claim("can", name, Device::Can(peer.clone()));
    peer
}

#[derive(Debug)]
pub(crate) struct Bus(CanPeer);

impl Bus {
    pub(crate) fn open(name: &str) -> Result<Self, OpenErrorKind> {
        find("can", name, |device| match device {
            Device::Can(peer) => Ok(Self(peer.clone())),
            _ => Err(OpenErrorKind::NotClaimed),
        })
    }

    pub(crate) fn set_filters(&self, filters: &[CanFilter]) -> Result<(), CanError> {
        self.0.0.borrow_mut().filters = Some(filters.to_vec());
        Ok(())
    }

    pub(crate) fn receive(&self, timeout: Option<Duration>) -> Result<Option<CanFrame>, CanError> {
        let State { to_guest, filters, .. } = &mut *self.0.0.borrow_mut();
        let is_selected = |queued: &Result<CanFrame, CanError>| match (queued, &*filters) {
            (Ok(frame), Some(filters)) => filters.iter().any(|filter| filter.matches(frame)),
            _ => true,
        };
        wait(timeout, || std::iter::from_fn(|| to_guest.pop_front()).find(is_selected)).transpose()
    }

    pub(crate) fn send(&self, frame: &CanFrame) -> Result<(), CanError> {
        let mut state = self.0.0.borrow_mut();
        if let Some(error) = state.send_error {
            return Err(error);
        }
        state.from_guest.push(*frame);
        Ok(())
    }
}
