//! The updates that a kubelet publishes to its subscribers.

pub(crate) mod pod_state;
pub(crate) mod view;

use std::sync::Arc;

use husk_core::Instant;
use husk_core::deletion::Deletion;
use husk_core::event::{Event, EventKind};
use husk_core::io::PodUid;
use husk_core::status::PodStatus;

use crate::updates::view::ContainerView;

/// Limits of the number of updates that are buffered for a subscriber.
const MIN_BUFFERED_UPDATES: usize = 512;
const MAX_BUFFERED_UPDATES: usize = 8192;
/// Bytes of the machine's memory for each buffered update.
const MEMORY_PER_BUFFERED_UPDATE: u128 = 256 << 10;

/// Returns the number of updates that are buffered for a subscriber.
///
/// The channel allocates about 100 bytes for each in advance, so a machine that holds few pods gets a small one.
pub(crate) fn update_capacity() -> usize {
    let info = rustix::system::sysinfo();
    let updates = u128::from(info.totalram) * u128::from(info.mem_unit) / MEMORY_PER_BUFFERED_UPDATE;
    usize::try_from(updates).unwrap_or(usize::MAX).clamp(MIN_BUFFERED_UPDATES, MAX_BUFFERED_UPDATES)
}

/// An update about a pod or the node.
#[derive(Clone, Debug)]
pub enum NodeUpdate {
    /// An event was recorded.
    Event {
        /// Node time of the update.
        at: Instant,
        /// The event.
        event: Arc<Event>,
    },
    /// A pod's status changed.
    Status {
        /// Node time of the update.
        at: Instant,
        /// The pod's UID.
        pod: PodUid,
        /// The new status.
        status: Arc<PodStatus>,
        /// The pod's deletion, if it is being deleted.
        deletion: Option<Deletion>,
        /// Per-container details that the status does not contain.
        views: Arc<[ContainerView]>,
    },
    /// A static pod's manifest file was renamed.
    Moved {
        /// Node time of the update.
        at: Instant,
        /// The pod's UID.
        pod: PodUid,
        /// The new name of the file.
        file: String,
    },
    /// The Pod object is gone. Some of its containers may still be running.
    Gone {
        /// Node time of the update.
        at: Instant,
        /// The pod's UID.
        pod: PodUid,
    },
    /// The pod has been removed completely, and its UID may be reused.
    Forgotten {
        /// Node time of the update.
        at: Instant,
        /// The pod's UID.
        pod: PodUid,
    },
    /// An event about the node itself.
    Node {
        /// Node time of the update.
        at: Instant,
        /// The event's type, normal or warning.
        kind: EventKind,
        /// Upstream's reason for the event, such as `FreeDiskSpaceFailed`.
        reason: &'static str,
        /// The human-readable message.
        message: String,
    },
    /// A requested shutdown is complete: all pods have terminated or their grace period has expired.
    ShutDown {
        /// Node time of the update.
        at: Instant,
    },
}
