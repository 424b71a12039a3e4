//! The bounded queue of events for the cluster.

use std::collections::VecDeque;

use husk_apiserver::Shared;
use tokio::sync::watch;

/// Maximum number of event series that wait to be sent.
pub(crate) const MAX_QUEUED: usize = 256;

/// The events that have not been sent, oldest first.
#[derive(Default)]
pub(crate) struct EventQueue(pub(crate) watch::Sender<VecDeque<Shared>>);

impl EventQueue {
    /// Queues an event, or replaces an earlier state of its series. A full queue drops its oldest normal event or, if it
    /// has none, its oldest warning.
    pub(crate) fn push(&self, event: Shared) {
        self.0.send_modify(|queue| {
            let is_same = |other: &Shared| other["metadata"]["name"] == event["metadata"]["name"];
            match queue.iter().position(is_same) {
                Some(index) => queue[index] = event,
                None => queue.push_back(event),
            }
            if queue.len() > MAX_QUEUED {
                queue.remove(queue.iter().position(|event| event["type"] != "Warning").unwrap_or(0));
            }
        });
    }
}
