//! The inputs and outputs of a bus.

use std::rc::Rc;
use std::time::Duration;

use mqtt_client::link::LinkError;

use crate::map::Device;
use crate::value::{EncodeError, Value};
use crate::yaml;

pub(crate) enum Event {
    Reading(Reading),
    Outcome(Outcome),
}

/// The result of one poll.
pub(crate) struct Reading {
    pub(crate) device: Rc<Device>,
    /// The results with their indices into the device's registers.
    pub(crate) results: Vec<(usize, Result<Value, Failure>)>,
}

/// The reason that a request or a register has no result.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub(crate) enum Failure {
    #[error("no response")]
    Timeout,
    #[error("invalid response")]
    Invalid,
    #[error("the bus is never silent")]
    Busy,
    #[error("exception {} ({})", .0, exception_name(*.0))]
    Exception(u8),
    #[error("not a finite number")]
    NotFinite,
    #[error(transparent)]
    Link(#[from] LinkError),
}

impl Failure {
    /// Returns whether the device itself has responded. Exceptions 10 and 11 come from a gateway in front of it.
    pub(super) fn is_from_device(&self) -> bool {
        matches!(self, Self::Exception(..10 | 12..) | Self::NotFinite)
    }

    pub(super) fn remedy(&self) -> &'static str {
        match self {
            Self::Timeout | Self::Exception(10 | 11) => "check the wiring, the baud rate, `unit` and `timeout`",
            Self::Invalid | Self::Busy => "check the wiring and the framing, and that the bus has no second client",
            Self::Exception(_) | Self::NotFinite => "check `table`, `address` and `type` against the device's manual",
            Self::Link(_) => "check that it is connected",
        }
    }
}

fn exception_name(code: u8) -> &'static str {
    match code {
        1 => "illegal function",
        2 => "illegal data address",
        3 => "illegal data value",
        4 => "server device failure",
        5 => "acknowledge",
        6 => "server device busy",
        8 => "memory parity error",
        10 => "gateway path unavailable",
        11 => "gateway target device failed to respond",
        _ => "unknown",
    }
}

/// A validated write command.
pub(crate) struct Write {
    pub(crate) device: Rc<Device>,
    /// Index into the device's registers.
    pub(crate) register: usize,
    pub(crate) words: Vec<u16>,
    pub(crate) id: Option<String>,
    /// The time from which the write must not be sent.
    pub(crate) expires: Duration,
}

impl Write {
    pub(super) fn finish(self, result: Result<(), WriteError>) -> Event {
        Event::Outcome(Outcome { device: self.device, id: self.id, result })
    }
}

/// The result of a write command.
pub(crate) struct Outcome {
    pub(crate) device: Rc<Device>,
    pub(crate) id: Option<String>,
    pub(crate) result: Result<(), WriteError>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteError {
    /// The write was not sent.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The write was not confirmed, but may have taken effect.
    #[error(transparent)]
    Failed(#[from] Failure),
}

/// The reason that a command was not sent to its device.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Rejection {
    #[error("invalid command: {}", .0.message)]
    Malformed(#[from] yaml::Error),
    #[error("the message is retained; clear it, and publish commands without the retain flag")]
    Retained,
    #[error(
        "`time` differs from the node's clock by more than MAX_WRITE_AGE; check both clocks and send a new command"
    )]
    Stale,
    #[error("`time` is not after the register's previous command and the container's start; send a new command")]
    Superseded,
    #[error(transparent)]
    Value(#[from] EncodeError),
    #[error("too many writes are waiting for the device; send fewer commands")]
    QueueFull,
    #[error("the device was not available within MAX_WRITE_AGE")]
    Expired,
    #[error("the map changed or the container stopped before the write was sent")]
    Cancelled,
}
