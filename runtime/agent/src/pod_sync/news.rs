//! The queue of pod updates that the node has reported and that clients cannot see yet.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use husk_core::event::Event;
use husk_core::io::PodUid;
use husk_node::Notice;
use tokio::time::Instant;

use crate::node_events::Remark;
use crate::status::pod_object::State;

/// Time after which an update is published even if its record is not on disk yet, so that a hung disk does not hide the
/// current state. Records are batched for at most half of this time.
const PATIENCE: Duration = Duration::from_secs(10);
/// Delay before a failed write is retried.
const PAUSE: Duration = Duration::from_secs(2);

/// Pending updates in order, with only the latest status of each pod.
#[derive(Default)]
pub(super) struct News {
    order: Vec<PodUid>,
    of: HashMap<PodUid, OfPod>,
    /// Events for the node itself.
    pub(super) of_node: Vec<Remark>,
}

/// The pending updates of one pod.
pub(super) struct OfPod {
    pub(super) state: Option<State>,
    pub(super) events: Vec<Arc<Event>>,
    /// The new file name, if the pod's manifest was renamed.
    pub(super) file: Option<String>,
    /// The mirror of an earlier static pod with the same uid has to be removed first.
    pub(super) replaces_predecessor: bool,
    /// Whether writing the mirror pod failed and must be retried.
    pub(super) needs_mirror: bool,
    pub(super) is_gone: bool,
    pub(super) is_forgotten: bool,
    /// Deadline of the wait for the pod's record, or the time of the retry after a failed write.
    until: Instant,
    was_refused: bool,
}

impl News {
    /// Queues an update from the node.
    pub(super) fn take(&mut self, notice: Notice) {
        match notice {
            Notice::Event { event, .. } => self.of(event.pod.clone()).events.push(event),
            Notice::Status { pod, status, views, deletion, .. } => self.state(&pod, State { status, views, deletion }),
            Notice::Moved { pod, file, .. } => self.moved(&pod, file),
            Notice::Gone { pod, .. } => self.of(pod).is_gone = true,
            Notice::Forgotten { pod, .. } => self.of(pod).is_forgotten = true,
            Notice::Node { kind, reason, message, .. } => self.of_node.push((kind, reason, message)),
            Notice::ShutDown { .. } => {}
        }
    }

    /// Queues a pod's current state.
    pub(super) fn state(&mut self, pod: &PodUid, state: State) {
        let news = self.of(pod.clone());
        if news.is_forgotten {
            // The status belongs to a new static pod with the uid of one whose end has not been written yet.
            (news.is_gone, news.is_forgotten, news.replaces_predecessor) = (false, false, true);
        }
        news.state = Some(state);
    }

    /// Queues a change of the pod's manifest file.
    pub(super) fn moved(&mut self, pod: &PodUid, file: String) {
        self.of(pod.clone()).file = Some(file);
    }

    /// Schedules another attempt to create the mirror of a static pod.
    pub(super) fn retry_mirror(&mut self, pod: &PodUid) {
        let news = self.of(pod.clone());
        (news.needs_mirror, news.until, news.was_refused) = (true, Instant::now() + PAUSE, true);
    }

    /// Queues the termination of a pod whose update was missed.
    pub(super) fn missed(&mut self, pod: &PodUid, is_forgotten: bool) {
        let news = self.of(pod.clone());
        news.is_gone = true;
        news.is_forgotten |= is_forgotten;
    }

    /// Removes and returns, in order, the updates that can be written: those whose pod satisfies the predicate and
    /// those whose deadline has passed.
    pub(super) fn take_ready(&mut self, is_so: impl Fn(&PodUid) -> bool) -> Vec<(PodUid, OfPod)> {
        let now = Instant::now();
        let mut ready = Vec::new();
        self.order.retain(|pod| {
            let waits = |news: &OfPod| news.until > now && (news.was_refused || !is_so(pod));
            if self.of.get(pod).is_some_and(waits) {
                return true;
            }
            ready.extend(self.of.remove(pod).map(|news| (pod.clone(), news)));
            false
        });
        ready
    }

    /// Requeues an update whose write failed, to be retried after a delay.
    pub(super) fn put_back(&mut self, pod: PodUid, mut news: OfPod) {
        (news.until, news.was_refused) = (Instant::now() + PAUSE, true);
        self.order.push(pod.clone());
        self.of.insert(pod, news);
    }

    /// Returns the earliest deadline.
    pub(super) fn due(&self) -> Option<Instant> {
        self.of.values().map(|news| news.until).min()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.of.is_empty()
    }

    fn of(&mut self, pod: PodUid) -> &mut OfPod {
        self.of.entry(pod).or_insert_with_key(|pod| {
            self.order.push(pod.clone());
            OfPod::new()
        })
    }
}

impl OfPod {
    fn new() -> Self {
        let until = Instant::now() + PATIENCE;
        Self {
            state: None,
            events: Vec::new(),
            file: None,
            replaces_predecessor: false,
            needs_mirror: false,
            is_gone: false,
            is_forgotten: false,
            until,
            was_refused: false,
        }
    }

    /// Returns whether the update needs a disk write, beyond publishing a status.
    pub(super) fn needs_disk(&self) -> bool {
        self.file.is_some() || self.is_gone || self.is_forgotten
    }
}
