//! The inputs and outputs of a bus.

use std::rc::Rc;
use std::time::Duration;

use mqtt_client::link::LinkError;

use super::plan::Span;
use crate::map::Device;
use crate::value::{DecodeError, EncodeError, Value};
use crate::yaml;

pub(crate) enum Event {
    Reading(Reading),
    Outcome(Outcome),
    /// The result of the [`Query`] of a session.
    Answer(u64, Response),
    /// A line of the frame trace, with the unit that it concerns.
    Trace(Option<u8>, String),
}

/// The words that were read, which is none for other requests.
pub(crate) type Response = Result<Vec<u16>, Failure>;

/// A single read for commissioning, which affects neither readings nor metrics.
pub(crate) struct Query {
    pub(crate) session: u64,
    pub(crate) device: Rc<Device>,
    pub(crate) span: Span,
}

/// The result of one poll, or of a part of a slow one.
pub(crate) struct Reading {
    pub(crate) device: Rc<Device>,
    /// The time of the values, on the clock of the bus.
    pub(crate) time: Duration,
    /// Number of polls that were skipped before this one.
    pub(crate) skipped_polls: u64,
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
    #[error("the map changed or the container stopped during the poll")]
    Interrupted,
    #[error("exception {} ({})", .0, exception_name(*.0))]
    Exception(u8),
    #[error(transparent)]
    Value(#[from] DecodeError),
    #[error(transparent)]
    Link(#[from] LinkError),
}

impl Failure {
    /// Returns whether the device itself has responded. Exceptions 10 and 11 come from a gateway in front of it.
    pub(crate) fn is_from_device(&self) -> bool {
        matches!(self, Self::Exception(..10 | 12..) | Self::Value(_))
    }

    /// Returns whether repeating the request may succeed.
    pub(crate) fn is_transient(&self) -> bool {
        !self.is_from_device() || matches!(self, Self::Exception(5 | 6))
    }

    /// Returns `false` if the device has stated that it has no value, or if a new poll follows at once.
    pub(crate) fn is_loss(&self) -> bool {
        !matches!(self, Self::Interrupted | Self::Value(DecodeError::NotAvailable | DecodeError::NotFinite))
    }

    /// Returns the word for a duty that fails in this way. A gateway's exceptions describe an outage behind it.
    pub(crate) fn symptom(&self) -> &'static str {
        match self {
            Self::Link(_) | Self::Exception(10) => "unreachable",
            Self::Timeout | Self::Interrupted | Self::Exception(11) => "timeout",
            Self::Exception(5 | 6) => "busy",
            Self::Exception(_) => "refused",
            Self::Invalid | Self::Busy | Self::Value(_) => "invalid",
        }
    }

    pub(crate) fn remedy(&self) -> &'static str {
        match self {
            Self::Timeout | Self::Exception(10 | 11) => "check the wiring, the baud rate, `unit` and `timeout`",
            Self::Invalid | Self::Busy => "check the wiring and the framing, and that the bus has no second client",
            Self::Exception(5 | 6) => "raise `delay` or `interval`",
            Self::Exception(_) | Self::Value(_) => "check `table`, `address` and `type` against the device's manual",
            Self::Interrupted => "wait for the next poll",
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

/// The parts of a command that its result repeats.
#[derive(Clone, Default)]
pub(crate) struct Reply {
    pub(crate) id: Option<String>,
    /// The last level of the command's topic.
    pub(crate) request: String,
}

/// A validated write command.
pub(crate) struct Write {
    pub(crate) device: Rc<Device>,
    /// Index into the device's registers.
    pub(crate) register: usize,
    pub(crate) words: Vec<u16>,
    pub(crate) reply: Reply,
    /// The time from which the write must not be sent.
    pub(crate) expires: Duration,
}

impl Write {
    pub(super) fn finish(self, result: Result<(), WriteError>) -> Event {
        Event::Outcome(Outcome { device: self.device, reply: self.reply, result })
    }
}

/// The result of a write command.
pub(crate) struct Outcome {
    pub(crate) device: Rc<Device>,
    pub(crate) reply: Reply,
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
    #[error("`device` is missing or differs from the topic; name the device to write to")]
    WrongDevice,
    #[error("the message is retained; clear it, and publish commands without the retain flag")]
    Retained,
    #[error(
        "`time` differs from the node's clock by more than MAX_WRITE_AGE; check both clocks and send a new command"
    )]
    Stale,
    #[error("`time` is not after the register's previous command and the container's start; send a new command")]
    Superseded,
    #[error("the register has had this value with this `time` before; give each command an `id`, or a finer `time`")]
    Ambiguous,
    #[error(transparent)]
    Value(#[from] EncodeError),
    #[error("too many writes are waiting for the device; send fewer commands")]
    QueueFull,
    #[error("the device was not available within MAX_WRITE_AGE")]
    Expired,
    #[error("the map changed or the container stopped before the write was sent")]
    Cancelled,
}
