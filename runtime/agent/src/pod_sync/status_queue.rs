//! The queue of pod updates that the node has reported and that clients cannot see yet.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use husk_core::event::Event;
use husk_core::io::PodUid;
use husk_node::NodeUpdate;
use tokio::time::Instant;

use crate::node_events::NodeEvent;
use crate::pod_object::State;

/// Time after which an update is published even if its record is not on disk yet, so that a hung disk does not hide the
/// current state. Records are batched for at most half of this time.
const DURABILITY_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before a failed write is retried.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Maximum number of pods that are written together. Their changes must fit into the history of the watches.
const MAX_READY: usize = 32;

/// Pending updates in order, with only the latest status of each pod.
#[derive(Default)]
pub(super) struct StatusQueue {
    order: Vec<PodUid>,
    by_pod: HashMap<PodUid, PendingUpdate>,
    /// Events for the node itself.
    pub(super) node_events: Vec<NodeEvent>,
    /// Whether the last [`take_ready`](Self::take_ready) stopped at its limit.
    pub(super) has_more_ready: bool,
}

/// The pending updates of one pod.
pub(super) struct PendingUpdate {
    pub(super) state: Option<State>,
    pub(super) events: Vec<Arc<Event>>,
    /// The new file name, if the pod's manifest was renamed.
    pub(super) file: Option<String>,
    /// The mirror of an earlier static pod with the same uid has to be removed first.
    pub(super) replaces_predecessor: bool,
    /// Whether writing the mirror pod failed and must be retried.
    pub(super) needs_mirror: bool,
    /// Whether the pod has terminated, so that its object must be removed.
    pub(super) is_gone: bool,
    /// Whether the node has dropped all its state for the pod, so that the record can be removed.
    pub(super) is_forgotten: bool,
    /// Deadline of the wait for the pod's record, or the time of the retry after a failed write.
    deadline: Instant,
    write_failed: bool,
}

impl StatusQueue {
    /// Queues an update from the node.
    pub(super) fn push(&mut self, update: NodeUpdate) {
        match update {
            NodeUpdate::Event { event, .. } => self.entry(event.pod.clone()).events.push(event),
            NodeUpdate::Status { pod, status, views, deletion, .. } => {
                self.state(&pod, State { status, views, deletion })
            }
            NodeUpdate::Moved { pod, file, .. } => self.push_file_change(&pod, file),
            NodeUpdate::Gone { pod, .. } => self.entry(pod).is_gone = true,
            NodeUpdate::Forgotten { pod, .. } => self.entry(pod).is_forgotten = true,
            NodeUpdate::Node { kind, reason, message, .. } => {
                self.node_events.push(NodeEvent { kind, reason, message })
            }
            NodeUpdate::ShutDown { .. } => {}
        }
    }

    /// Queues a pod's current state.
    pub(super) fn state(&mut self, pod: &PodUid, state: State) {
        let update = self.entry(pod.clone());
        if update.is_forgotten {
            // The status belongs to a new static pod with the uid of one whose end has not been written yet.
            (update.is_gone, update.is_forgotten, update.replaces_predecessor) = (false, false, true);
        }
        update.state = Some(state);
    }

    /// Queues a change of the pod's manifest file.
    pub(super) fn push_file_change(&mut self, pod: &PodUid, file: String) {
        self.entry(pod.clone()).file = Some(file);
    }

    /// Schedules another attempt to create the mirror of a static pod.
    pub(super) fn retry_mirror(&mut self, pod: &PodUid) {
        let update = self.entry(pod.clone());
        (update.needs_mirror, update.deadline, update.write_failed) = (true, Instant::now() + RETRY_DELAY, true);
    }

    /// Queues the termination of a pod whose update was missed.
    pub(super) fn push_missed_termination(&mut self, pod: &PodUid, is_forgotten: bool) {
        let update = self.entry(pod.clone());
        update.is_gone = true;
        update.is_forgotten |= is_forgotten;
    }

    /// Removes and returns, in order, the first updates that can be written: those whose pod satisfies the predicate and
    /// those whose deadline has passed.
    pub(super) fn take_ready(&mut self, is_durable: impl Fn(&PodUid) -> bool) -> Vec<(PodUid, PendingUpdate)> {
        let now = Instant::now();
        let mut ready = Vec::new();
        self.order.retain(|pod| {
            let waits = |update: &PendingUpdate| update.deadline > now && (update.write_failed || !is_durable(pod));
            if ready.len() == MAX_READY || self.by_pod.get(pod).is_some_and(waits) {
                return true;
            }
            ready.extend(self.by_pod.remove(pod).map(|update| (pod.clone(), update)));
            false
        });
        self.has_more_ready = ready.len() == MAX_READY;
        ready
    }

    /// Requeues an update whose write failed, to be retried after a delay.
    pub(super) fn requeue(&mut self, pod: PodUid, mut update: PendingUpdate) {
        (update.deadline, update.write_failed) = (Instant::now() + RETRY_DELAY, true);
        self.order.push(pod.clone());
        self.by_pod.insert(pod, update);
    }

    /// Returns the earliest deadline.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        // The others are not due before the ready ones have been written.
        if self.has_more_ready {
            return None;
        }
        self.by_pod.values().map(|update| update.deadline).min()
    }

    /// Returns the number of calls of [`take_ready`](Self::take_ready) that can return every update once.
    pub(super) fn rounds(&self) -> usize {
        self.order.len().div_ceil(MAX_READY)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_pod.is_empty()
    }

    fn entry(&mut self, pod: PodUid) -> &mut PendingUpdate {
        self.by_pod.entry(pod).or_insert_with_key(|pod| {
            self.order.push(pod.clone());
            PendingUpdate::new()
        })
    }
}

impl PendingUpdate {
    fn new() -> Self {
        let deadline = Instant::now() + DURABILITY_TIMEOUT;
        Self {
            state: None,
            events: Vec::new(),
            file: None,
            replaces_predecessor: false,
            needs_mirror: false,
            is_gone: false,
            is_forgotten: false,
            deadline,
            write_failed: false,
        }
    }

    /// Returns whether the update needs a disk write, beyond publishing a status.
    pub(super) fn needs_disk(&self) -> bool {
        self.file.is_some() || self.is_gone || self.is_forgotten
    }
}
