//! The persisted record of a pod, which holds its complete state (TERM-11, STATE-04).
//!
//! A driver persists [`PodRecord::to_bytes`] of [`Node::record`](crate::Node::record) after [`Action::Persist`] and
//! deletes it after [`Action::Forget`]. It passes the records to a new node with [`Input::Restored`] before any other
//! input.
//!
//! # Time
//! A record holds instants of the node's monotonic time, which must continue across agent restarts and reboots. The
//! driver starts its clock at the latest [`PodRecord::saved_at`] of all records (or at a later instant that it
//! persisted itself), plus the elapsed time if that is known. After an agent restart the system's monotonic clock
//! provides it. A node without a real-time clock cannot know it, so the time without power does not count. Delays are
//! therefore never measured with the wall clock (RESTART-12). Instants in a record that lie implausibly far in the
//! future are clamped.
//!
//! # Effect on containers
//! [`Interruption`] describes what happened to the instances. A node that takes over from another in the same process
//! continues unchanged: the same inputs produce the same actions. No instance survives an agent restart or a reboot,
//! because containers run inside the agent:
//!
//! * A container that was running is terminated with exit code 137 and reason `AgentRestarted` or `NodeRebooted`. Its
//!   restart rules and policy decide whether it starts again, so under Never it does not (see
//!   [`Node::runs_at_most_once`](crate::Node::runs_at_most_once)). A new start increments `restartCount`, because the
//!   guest has lost its memory, but leaves the back-off unchanged.
//! * The same applies to a container that a graceful shutdown stopped (TERM-10), with its own exit code. Under
//!   `OnFailure` it starts again even after exit code 0, because it did not complete.
//! * Sidecars that were running restart before the containers they serve.
//! * A container in back-off waits for the remaining delay. A completed container stays completed.
//! * Completed init containers do not run again after an agent restart. After a reboot, in-memory volumes are empty, so
//!   each runs once more (INIT-06). As upstream does for a lost sandbox, a started pod with restart policy Never fails
//!   instead, unless its containers' own policies or rules allow them to run again.
//! * A restarted container is not ready until its own probes succeed. A pod that was Ready is therefore not Ready until
//!   then, and one that was not Ready cannot become Ready in the meantime (NODE-03).
//! * A pod that was being deleted or had terminated starts no containers and keeps its `deletionTimestamp`. Only its
//!   sandbox remains to be removed (TERM-07). A terminal pod stays terminal.
//! * The sandbox is recreated, and the driver assigns it the address from the status.
//!
//! # Format
//! A version byte, followed by the record in the postcard format. Decoding validates the record, so arbitrary bytes
//! yield either an error or a record that the node can resume from. A simple running pod takes less than 1 KiB.
//!
//! [`Action::Persist`]: crate::Action::Persist
//! [`Action::Forget`]: crate::Action::Forget
//! [`Input::Restored`]: crate::Input::Restored

use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::deletion::Deletion;
use crate::event::Event;
use crate::ids::PodUid;
pub use crate::messages::Interruption;
use crate::pod::Pod;
use crate::spec::{PodMeta, PodSpec};
use crate::status::PodStatus;
use crate::time::Instant;

/// Version of the format. Any change to a pod's serialised fields needs a new version, and older versions must stay
/// readable, because deployed nodes store them. `tests/record/version-1` holds samples, which must never be
/// regenerated.
const VERSION: u8 = 1;

/// The persistent state of one pod.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PodRecord {
    saved_at: Instant,
    pod: Pod,
}

/// The reason why bytes are not a valid record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordError {
    /// The input is empty.
    Empty,
    /// Written in another version of the format.
    Version(u8),
    /// The input is truncated or corrupt.
    Malformed,
    /// This number of extra bytes follows the record.
    TrailingBytes(usize),
    /// The record is well-formed but violates the described invariant.
    Impossible(&'static str),
}

impl PodRecord {
    pub(crate) fn new(saved_at: Instant, pod: &Pod) -> Self {
        Self { saved_at, pod: pod.to_record() }
    }

    /// Encodes a record without cloning the pod. Serialisation skips the fields that a record omits.
    pub(crate) fn write(saved_at: Instant, pod: &Pod, buffer: &mut [u8]) -> Option<usize> {
        postcard::to_slice(&(VERSION, saved_at, pod), buffer).ok().map(|bytes| bytes.len())
    }

    pub(crate) fn into_pod(mut self) -> Pod {
        self.pod.rebuild_index();
        self.pod
    }

    /// Returns the uid of the pod.
    pub fn uid(&self) -> &PodUid {
        &self.pod.uid
    }

    /// Returns the node's time when the record was created. After a restore, the node's time must continue from there.
    pub const fn saved_at(&self) -> Instant {
        self.saved_at
    }

    /// Returns the pod's sequence number on the node. Records must be restored in this order.
    pub const fn accepted(&self) -> u64 {
        self.pod.accepted
    }

    /// Returns the pod's status when the record was created.
    pub const fn status(&self) -> &PodStatus {
        &self.pod.status
    }

    /// Returns the metadata of the pod.
    pub const fn meta(&self) -> &PodMeta {
        &self.pod.meta
    }

    /// Returns the spec of the pod.
    pub const fn spec(&self) -> &PodSpec {
        &self.pod.spec
    }

    /// Returns the deletion that was in progress, if any.
    pub const fn deletion(&self) -> Option<Deletion> {
        self.pod.deletion
    }

    /// Returns the latest event of each of the pod's event series.
    pub fn events(&self) -> impl Iterator<Item = &Event> {
        self.pod.events()
    }

    /// Returns true if the pod had terminated or was terminating, and so needs no more node resources.
    pub fn is_ending(&self) -> bool {
        self.pod.is_terminating()
    }

    /// Returns true if the pod was being deleted.
    pub const fn is_deleting(&self) -> bool {
        self.pod.deletion.is_some()
    }

    /// Returns the status reason if the node rejected or terminated the pod. The status may not show it yet.
    pub fn ended_by_node(&self) -> Option<&str> {
        self.pod.ended_by_node()
    }

    /// Returns true if a node shutdown terminated the pod and the agent is to recreate it at its next start (TERM-10).
    pub fn awaits_recreation(&self) -> bool {
        self.pod.awaits_recreation()
    }

    /// Returns true if the pod is waiting for admission and nothing of it was started.
    pub fn is_waiting(&self) -> bool {
        self.pod.is_waiting() && !self.pod.is_terminating()
    }

    /// Encodes the record for persisting.
    pub fn to_bytes(&self) -> Vec<u8> {
        // Encoding fails only for sequences of unknown length or a full buffer. There are no such sequences, and a
        // vector grows.
        postcard::to_extend(self, Vec::from([VERSION])).unwrap_or_default()
    }

    /// Decodes a persisted record.
    ///
    /// # Errors
    /// Fails if the bytes are not a record of this version or the pod violates an invariant.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, RecordError> {
        let (&version, rest) = bytes.split_first().ok_or(RecordError::Empty)?;
        if version != VERSION {
            return Err(RecordError::Version(version));
        }
        let (record, rest) = postcard::take_from_bytes::<Self>(rest).map_err(|_| RecordError::Malformed)?;
        if !rest.is_empty() {
            return Err(RecordError::TrailingBytes(rest.len()));
        }
        record.pod.check().map_err(RecordError::Impossible)?;
        Ok(record)
    }
}

impl fmt::Display for RecordError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("the pod's record is empty")?,
            Self::Version(version) => {
                write!(f, "the pod's record has format version {version}, this agent reads version {VERSION}")?;
            }
            Self::Malformed => f.write_str("the pod's record is truncated or damaged")?,
            Self::TrailingBytes(count) => write!(f, "the pod's record has {count} trailing bytes")?,
            Self::Impossible(what) => write!(f, "the pod's record is damaged: {what}")?,
        }
        f.write_str("; delete it to restart the pod from its object")
    }
}

impl core::error::Error for RecordError {}
