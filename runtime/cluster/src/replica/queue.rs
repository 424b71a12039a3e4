//! The queue of pod names to reconcile, with a back-off for each name. The caller passes in the time.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use husk_util::SmallMap;
use tokio::time::Instant;

use crate::json::Name;
use crate::{Backoff, Error};

const FIRST_DELAY: Duration = Duration::from_millis(500);
/// Maximum delay after a request that the server has rejected.
const MAX_DELAY: Duration = Duration::from_secs(300);
/// Maximum delay after a failure of the server or the link, unless the server requests a longer one.
const MAX_TRANSIENT_DELAY: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct WorkQueue {
    ready: VecDeque<Name>,
    delayed: BTreeMap<Name, Instant>,
    backoffs: SmallMap<Name, Backoff>,
}

impl WorkQueue {
    /// Queues a name whose objects have changed.
    pub(super) fn add(&mut self, name: Name) {
        self.delayed.remove(&name);
        if !self.ready.contains(&name) {
            self.ready.push_back(name);
        }
    }

    /// Queues a name at a later time, unless it is due before that.
    pub(super) fn add_at(&mut self, name: Name, time: Instant) {
        let due = self.delayed.entry(name).or_insert(time);
        *due = time.min(*due);
    }

    /// Returns the next name that is due.
    pub(super) fn pop(&mut self, now: Instant) -> Option<Name> {
        self.ready
            .pop_front()
            .or_else(|| self.delayed.extract_if(.., |_, due| *due <= now).next().map(|(name, _)| name))
    }

    /// Returns whether a name is due.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        !self.ready.is_empty() || self.next_wake().is_some_and(|due| due <= now)
    }

    /// Returns when the first delayed name is due.
    pub(super) fn next_wake(&self) -> Option<Instant> {
        self.delayed.values().min().copied()
    }

    /// Records the result of a reconciliation, and schedules the retry of a failed one.
    pub(super) fn finish(&mut self, name: Name, failure: Option<&Error>, now: Instant) {
        let Some(error) = failure else {
            self.backoffs.remove(&name);
            return;
        };
        let backoff = self.backoffs.get_or_insert_with(name.clone(), || Backoff::new(FIRST_DELAY, MAX_DELAY));
        let mut delay = backoff.delay_after(error);
        if error.is_transient() {
            delay = delay.min(crate::jitter(MAX_TRANSIENT_DELAY.max(error.retry_after().unwrap_or_default()), 0.25));
        }
        self.add_at(name, now + delay);
    }
}
