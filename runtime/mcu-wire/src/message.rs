//! Requests to a board and its responses. A board never sends unsolicited messages. Every request except `Reset` can be
//! retransmitted if its response was lost.
//!
//! Pods and containers are numbered by their position in the manifest. Times are milliseconds of the board's own clock.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::admission::Rejection;
use crate::bundle::BundleError;
use crate::{List, Slot};

/// A request to a board.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request<'a> {
    /// Reads one frame-sized part of a [`Subject`], from the snapshot taken when its first part was requested.
    Read {
        /// The data to read.
        subject: Subject,
        /// Byte offset of the part.
        offset: u32,
    },
    /// Deletes a pod for as long as its bundle is the active one (TERM-01).
    Delete {
        /// The expected [`Running::generation`].
        generation: u32,
        /// Index of the pod.
        pod: u8,
        /// Grace period that overrides the pod's own.
        grace_seconds: Option<u32>,
    },
    /// Erases the inactive slot for a bundle of this many bytes.
    Begin(u32),
    /// Writes the next part of the bundle.
    Write {
        /// Byte offset of the part.
        offset: u32,
        /// Contents of the part.
        bytes: &'a [u8],
    },
    /// Verifies the uploaded bundle, terminates all pods, and reboots into it.
    Apply {
        /// Seconds after which the board rolls back unless all pods are Ready or have Succeeded. 0 disables the
        /// rollback.
        ready_within: u32,
    },
    /// Reboots immediately, as after a power loss.
    Reset,
}

/// An item of a board's state that a client can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subject {
    /// A [`Summary`].
    Summary,
    /// A pod's object in JSON, as stored in the bundle.
    Object(u8),
    /// The lifecycle engine's record of a pod, with its status and events.
    Record(u8),
    /// The output of a container, by pod and container index: a [`Tail`] of [`Line`]s.
    Log(u8, u8),
    /// A [`Tail`] of [`NodeEvent`]s, each preceded by its time.
    Events,
}

/// A response from a board.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response<'a> {
    /// The request succeeded.
    Done,
    /// A part of the requested subject.
    Part {
        /// Size of the whole subject in bytes.
        total: u32,
        /// [Checksum](crate::frame::checksum) of the whole subject. It is needed because a retransmitted first request
        /// may take a newer snapshot.
        checksum: u32,
        /// Contents of the part.
        bytes: &'a [u8],
    },
    /// The request was rejected.
    Refused(Refusal),
}

/// The reason why a board rejected a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages document the variants")]
pub enum Refusal {
    #[error("the board doesn't understand the request: use the husk version of its firmware")]
    NotUnderstood,
    #[error("the board has no such pod or container")]
    NotFound,
    #[error("the operation was interrupted on the board: try again")]
    Interrupted,
    #[error("the board is still switching to a new bundle or testing it: wait until that is done")]
    Busy,
    #[error("the data is too big for the board")]
    TooBig,
    #[error("the board's flash can't be written")]
    Flash,
    #[error("the board refuses the bundle: {0}")]
    Bundle(BundleError),
}

/// Status summary of a board.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Summary {
    /// The [`Board::name`](crate::Board::name).
    pub board: String,
    /// Firmware version.
    pub version: String,
    /// Current node time. After a reset it resumes from the latest record.
    pub now: u64,
    /// Node time at the last boot.
    pub booted: u64,
    /// Milliseconds that the CPU has slept since boot.
    pub slept: u64,
    /// Peak usage of the agent's heap in bytes.
    pub heap_peak: u32,
    /// Peak usage of the agent's stack in bytes.
    pub stack_peak: u32,
    /// Bytes written to the record log since boot.
    pub written: u64,
    /// The active bundle, if any.
    pub bundle: Option<Running>,
}

/// Status of the active bundle.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Running {
    /// Name of the bundle.
    pub name: String,
    /// Slot that holds the bundle.
    pub slot: Slot,
    /// Number of times that the board has switched bundles.
    pub generation: u32,
    /// Whether the bundle is neither being replaced nor on trial. A new bundle is on trial until it is accepted or
    /// rolled back.
    pub is_settled: bool,
    /// Fuel that the whole CPU (1000m) consumes per second.
    pub fuel_per_second: u32,
    /// Number of pool bytes that are assigned.
    pub memory: u32,
    /// Admission state of each pod.
    pub pods: Vec<PodAdmissionState>,
    /// Resource usage of each running container.
    pub usage: Vec<Usage>,
}

/// Admission state of a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PodAdmissionState {
    /// The pod has a record. The revision number changes whenever the record does.
    Admitted(u32),
    /// The pod was rejected for lack of a resource.
    Rejected(Rejection),
    /// The pod was deleted.
    Gone,
}

/// Resource usage of a container since it started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// Index of the pod.
    pub pod: u8,
    /// Index of the container within the pod.
    pub container: u8,
    /// CPU time charged, in microseconds.
    pub cpu: u64,
    /// Size of the linear memory in bytes.
    pub memory: u32,
}

/// The latest items of a sequence, preceded by the sequence number of the first of them.
pub type Tail<'a, T> = (u64, List<'a, T>);

/// A chunk of container output.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Line<'a> {
    /// Time at which it was written.
    pub time: u64,
    /// The container instance that wrote it: the number at the end of its `containerID`.
    pub attempt: u32,
    /// At most one line, including its newline.
    pub text: &'a [u8],
}

/// The cause of a boot, or of an aborted instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages document the variants")]
pub enum Cause {
    #[error("power-on or reset pin")]
    PowerOn,
    #[error("brown-out")]
    BrownOut,
    #[error("reset requested")]
    Requested,
    #[error("bundle update")]
    Update,
    #[error("hard fault or panic at {0:#010x}")]
    HardFault(u32),
    #[error("stack overflow")]
    StackOverflow,
    #[error("watchdog timeout")]
    Watchdog,
}

/// An event that is not part of any pod's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeEvent {
    /// The board has booted.
    Started(Cause),
    /// The bundle in a slot was rejected.
    BundleRefused(Slot, BundleError),
    /// The bundle on trial was accepted.
    BundleAccepted,
    /// The bundle on trial was rolled back, because it was not Ready in time or the board was reset.
    RolledBack,
    /// The record log could not be read or written.
    StateFailed,
    /// A container of a pod that is being deleted has exited: pod index, container index and exit code.
    Stopped(u8, u8, i32),
}
