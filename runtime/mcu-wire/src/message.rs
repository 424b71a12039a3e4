//! What is asked of a board and what it answers. It never speaks unasked, and a request but `Reset` whose answer was lost can be sent again.
//!
//! Pods and containers are numbered as the manifest has them. Times are milliseconds of the board's own clock.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::admission::Rejection;
use crate::bundle::BundleError;
use crate::{List, Slot};

/// What is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request<'a> {
    /// A part of something, as it was when its first part was asked for.
    Read {
        /// Of what.
        subject: Subject,
        /// From which byte on.
        offset: u32,
    },
    /// End a pod, for as long as its bundle is the one that runs (TERM-01).
    Delete {
        /// [`Running::generation`].
        generation: u32,
        /// Which.
        pod: u8,
        /// In place of its own.
        grace_seconds: Option<u32>,
    },
    /// Erase the slot that is not in use, for a bundle of so many bytes.
    Begin(u32),
    /// The next part of that.
    Write {
        /// From which byte on.
        offset: u32,
        /// The part.
        bytes: &'a [u8],
    },
    /// Verify it, end all pods, and start anew with it.
    Apply {
        /// Seconds after which the bundle before comes back unless all pods are Ready or have Succeeded; 0 for never.
        ready_within: u32,
    },
    /// Start anew at once, as after a power cut.
    Reset,
}

/// What can be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subject {
    /// A [`Summary`].
    Summary,
    /// A pod's object as it is in the bundle, in JSON.
    Object(u8),
    /// A pod's record of the lifecycle engine, with its status and its events.
    Record(u8),
    /// Of a pod, a container's output: a [`Tail`] of [`Line`]s.
    Log(u8, u8),
    /// A [`Tail`] of [`NodeEvent`]s, each behind its time.
    Events,
}

/// What is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response<'a> {
    /// It is done.
    Done,
    /// What was to be read.
    Part {
        /// Bytes of the whole.
        total: u32,
        /// Its [checksum](crate::frame::checksum): a first part that is asked for again may be of a newer whole.
        checksum: u32,
        /// The part.
        bytes: &'a [u8],
    },
    /// It is not done.
    Refused(Refusal),
}

/// Why something is not done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[expect(missing_docs, reason = "their messages say it")]
pub enum Refusal {
    #[error("the board doesn't understand the request: use the husk that its firmware is of")]
    NotUnderstood,
    #[error("the board has no such pod or container")]
    NotFound,
    #[error("the board did something else in between: try again")]
    Interrupted,
    #[error("the board is still changing to another bundle or trying it: wait for the end of that")]
    Busy,
    #[error("it is more than the board has room for")]
    TooBig,
    #[error("the board's flash can't be written")]
    Flash,
    #[error("the board refuses the bundle: {0}")]
    Bundle(BundleError),
}

/// How a board is.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Summary {
    /// [`Board::name`](crate::Board::name).
    pub board: String,
    /// Of the firmware.
    pub version: String,
    /// Its time, which goes on over resets from the last record.
    pub now: u64,
    /// Its time when it started.
    pub booted: u64,
    /// Milliseconds of that since for which the processor slept.
    pub slept: u64,
    /// Most bytes of the agent's heap that were in use at a time.
    pub heap_peak: u32,
    /// Most bytes of its stack.
    pub stack_peak: u32,
    /// Bytes that were written to the log of records since it started.
    pub written: u64,
    /// Its bundle.
    pub bundle: Option<Running>,
}

/// The bundle that runs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Running {
    /// What it is called.
    pub name: String,
    /// Where it is.
    pub slot: Slot,
    /// How often the board has changed its bundle.
    pub generation: u32,
    /// It is not being tried or left.
    pub is_settled: bool,
    /// What the whole processor does, 1000m.
    pub fuel_per_second: u32,
    /// Bytes of the pool that are given away.
    pub memory: u32,
    /// Each of its pods.
    pub pods: Vec<Standing>,
    /// Each container that runs.
    pub usage: Vec<Usage>,
}

/// What has become of a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// It has a record, which is the same while this number is.
    Admitted(u32),
    /// There is no room for it.
    Rejected(Rejection),
    /// It was deleted.
    Gone,
}

/// What a container has used since it started.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Usage {
    /// Of which pod.
    pub pod: u8,
    /// Which of its containers.
    pub container: u8,
    /// Microseconds of the processor, as it was charged.
    pub cpu: u64,
    /// Bytes of its linear memory.
    pub memory: u32,
}

/// The newest of a series, behind the number of the first of them.
pub type Tail<'a, T> = (u64, List<'a, T>);

/// A piece of output.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Line<'a> {
    /// When it was written.
    pub time: u64,
    /// By which instance of the container: the number at the end of its `containerID`.
    pub attempt: u32,
    /// Up to and with the end of a line, or less.
    pub text: &'a [u8],
}

/// Why a board has started, or an instance was given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[expect(missing_docs, reason = "their messages say it")]
pub enum Cause {
    #[error("power came on, or the reset pin was pulled")]
    PowerOn,
    #[error("brown-out")]
    BrownOut,
    #[error("it was asked to")]
    Requested,
    #[error("it changes its bundle")]
    Update,
    #[error("hard fault or panic at {0:#010x}")]
    HardFault(u32),
    #[error("stack overflow")]
    StackOverflow,
    #[error("the watchdog bit")]
    Watchdog,
}

/// What happened, and is in no pod's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeEvent {
    /// The board has started.
    Started(Cause),
    /// What is in a slot is not run.
    BundleRefused(Slot, BundleError),
    /// The bundle that was tried stays.
    BundleAccepted,
    /// The bundle that was tried was not Ready in time, or the board was reset meanwhile.
    RolledBack,
    /// The log of records could not be read or written.
    StateFailed,
    /// A container of a pod that is being deleted has ended: pod, container, exit code.
    Stopped(u8, u8, i32),
}
