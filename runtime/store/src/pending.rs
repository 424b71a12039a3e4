//! Schedules pod record writes, to limit flash wear.
//!
//! Every transaction costs several pages regardless of its contents. Records are therefore batched for a short window,
//! and a record that changed several times meanwhile is written once, in its latest state. Non-urgent changes, such as
//! a flapping condition, are written at most once per [`Limits::calm`] for each pod. When the node exhausts
//! [`Limits::bytes_per_hour`], all writes that no caller waits for use a longer window.
//!
//! The record of a pod that a client has just changed skips the window while at least half of that budget is left, and
//! has a short one otherwise. Such records are still batched under load, because each transaction takes all that changed
//! during the previous one.
//!
//! Deferred objects and records join the next transaction, and cause one only after [`MAX_DEFERRAL`].

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use husk_core::Instant;
use husk_core::io::Urgency;
use husk_util::Backoff;

use crate::key::ObjectKey;

/// Limits on the write frequency and on the watch history.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Time for which a record waits to be batched with others.
    pub window: Duration,
    /// Batching window that applies when the hourly write budget is exhausted.
    pub slow_window: Duration,
    /// Minimum interval between writes of a pod's record if it has only [`Urgency::Calm`] changes.
    pub calm: Duration,
    /// Flash bytes per hour that may be written with the normal window. Unused budget does not accumulate beyond one
    /// hour.
    pub bytes_per_hour: u64,
    /// Maximum number of changes kept for watches.
    pub history_changes: usize,
    /// Maximum total size in bytes of the objects kept for watches.
    pub history_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            window: Duration::from_millis(250),
            slow_window: Duration::from_secs(5),
            calm: Duration::from_secs(60),
            bytes_per_hour: 32 << 20,
            history_changes: 4096,
            history_bytes: 2 << 20,
        }
    }
}

/// Initial delay of the exponential back-off after a failed write.
const INITIAL_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);
/// Time after a client's change during which a pod's urgent changes skip the window. It covers a start or a stop. A
/// crash loop that continues after it is batched like any other change.
const EXPEDITE_PERIOD: Duration = Duration::from_secs(5);
/// The window of such changes once half of the budget is spent. The client's own change was a write that no budget
/// delays, so these add a few writes for each of those.
const EXPEDITED_WINDOW: Duration = Duration::from_millis(50);
/// Minimum interval between two removals of expired entries, which visit all pods.
const PRUNE_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time for which a deferred write waits for a transaction. It spans the period of a minutely CronJob.
const MAX_DEFERRAL: Duration = Duration::from_secs(90);
/// Maximum number of objects with deferred writes. It limits the size of the transaction that a client waits for.
const MAX_DEFERRED_OBJECTS: usize = 64;

#[derive(Debug)]
pub(crate) struct Pending {
    limits: Limits,
    due: BTreeMap<Arc<str>, Due>,
    /// Time of the last write of each pod's record, kept for the `calm` interval.
    written: HashMap<Arc<str>, Instant>,
    /// End of the [`EXPEDITE_PERIOD`] of each pod that is in one.
    expedited: HashMap<Arc<str>, Instant>,
    /// End of the period in which an expedited pod has the [`EXPEDITED_WINDOW`] whatever the budget.
    batched: HashMap<Arc<str>, Instant>,
    /// The objects that have changed in memory only, and the deadline of their write.
    objects: Option<(BTreeSet<ObjectKey>, Instant)>,
    pruned_at: Instant,
    pub(crate) budget: Budget,
    failures: u32,
    retry_at: Option<Instant>,
}

/// Deadline and urgency of a pending record write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Due {
    at: Instant,
    urgency: Urgency,
    /// Whether any earlier transaction takes the record along.
    joins_next: bool,
}

impl Pending {
    pub(crate) fn new(now: Instant, limits: Limits) -> Self {
        let budget = Budget { left: limits.bytes_per_hour.cast_signed(), per_hour: limits.bytes_per_hour, at: now };
        let (written, expedited) = (HashMap::new(), HashMap::new());
        Self {
            limits,
            due: BTreeMap::new(),
            written,
            expedited,
            batched: HashMap::new(),
            objects: None,
            pruned_at: now,
            budget,
            failures: 0,
            retry_at: None,
        }
    }

    /// Lets the urgent changes of a pod skip the window for the [`EXPEDITE_PERIOD`].
    pub(crate) fn expedite(&mut self, now: Instant, uid: Arc<str>) {
        self.expedited.insert(uid, now + EXPEDITE_PERIOD);
    }

    /// Gives the urgent changes of a pod the [`EXPEDITED_WINDOW`] for the [`EXPEDITE_PERIOD`].
    pub(crate) fn expedite_batched(&mut self, now: Instant, uid: Arc<str>) {
        self.batched.insert(uid.clone(), now + EXPEDITE_PERIOD);
        self.expedite(now, uid);
    }

    /// Schedules a write of a pod's record after a change.
    pub(crate) fn mark(&mut self, now: Instant, uid: Arc<str>, urgency: Urgency) {
        let soon = now + self.window(now);
        let at = match urgency {
            Urgency::Soon if self.expedited.get(&uid).is_some_and(|until| *until > now) => {
                let is_alone = self.batched.get(&uid).is_none_or(|until| *until <= now);
                // The other half is kept for batched writes, so that a burst of requests does not slow down all pods.
                if is_alone && self.budget.has_half(now) { now } else { soon.min(now + EXPEDITED_WINDOW) }
            }
            Urgency::Soon => soon,
            Urgency::Calm => self.written.get(&uid).map_or(soon, |written| soon.max(*written + self.limits.calm)),
        };
        self.mark_due(uid, Due { at, urgency, joins_next: false });
    }

    /// Schedules a write of a pod's record with the next transaction, or for the time `not_before`.
    pub(crate) fn defer_record(&mut self, now: Instant, uid: Arc<str>, not_before: Option<Instant>) {
        let at = not_before.unwrap_or(now + MAX_DEFERRAL);
        self.mark_due(uid, Due { at, urgency: Urgency::Calm, joins_next: not_before.is_none() });
    }

    /// Adds objects to the next transaction, unless too many are waiting or the disk is failing.
    pub(crate) fn try_defer_objects(&mut self, now: Instant, keys: Vec<ObjectKey>) -> bool {
        let is_accepted = self.retry_at.is_none() && self.deferred_objects().count() < MAX_DEFERRED_OBJECTS;
        if is_accepted {
            self.objects.get_or_insert_with(|| (BTreeSet::new(), now + MAX_DEFERRAL)).0.extend(keys);
        }
        is_accepted
    }

    /// Returns the objects that every transaction must include until one has succeeded.
    pub(crate) fn deferred_objects(&self) -> impl Iterator<Item = &ObjectKey> {
        self.objects.iter().flat_map(|(keys, _)| keys)
    }

    /// Schedules the removal of a pod's record. No client waits for it, so it is always batched.
    pub(crate) fn mark_removed(&mut self, now: Instant, uid: Arc<str>) {
        self.expedited.remove(&uid);
        self.mark(now, uid, Urgency::Soon);
    }

    /// Removes and returns the records that are due within the window, to add them to a transaction that is happening
    /// anyway.
    pub(crate) fn take(&mut self, now: Instant) -> Vec<(Arc<str>, Due)> {
        let until = now + self.window(now);
        self.due.extract_if(.., |_, due| due.joins_next || due.at <= until).collect()
    }

    /// Removes and returns all pending records, regardless of their deadlines.
    pub(crate) fn take_all(&mut self) -> Vec<(Arc<str>, Due)> {
        std::mem::take(&mut self.due).into_iter().collect()
    }

    /// Unschedules a pod's record, because it is being written by other means.
    pub(crate) fn unmark(&mut self, uid: &str) -> Option<(Arc<str>, Due)> {
        self.due.remove_entry(uid)
    }

    pub(crate) fn is_marked(&self, uid: &str) -> bool {
        self.due.contains_key(uid)
    }

    pub(crate) fn is_urgent(&self, uid: &str) -> bool {
        self.due.get(uid).is_some_and(|due| due.urgency == Urgency::Soon)
    }

    /// Records that a transaction with these records succeeded.
    pub(crate) fn succeeded(&mut self, now: Instant, uids: impl Iterator<Item = (Arc<str>, bool)>) {
        self.failures = 0;
        self.retry_at = None;
        self.objects = None;
        if now >= self.pruned_at + PRUNE_INTERVAL {
            self.pruned_at = now;
            self.written.retain(|_, written| *written + self.limits.calm > now);
            for periods in [&mut self.expedited, &mut self.batched] {
                periods.retain(|_, until| *until > now);
            }
        }
        for (uid, exists) in uids {
            match exists {
                true => self.written.insert(uid, now),
                false => self.written.remove(&uid),
            };
        }
    }

    /// Records that a transaction with these records failed. They keep their deadlines, but are retried only after a
    /// back-off.
    pub(crate) fn failed(&mut self, now: Instant, taken: Vec<(Arc<str>, Due)>) {
        let pause = Backoff::new(INITIAL_RETRY_DELAY, MAX_RETRY_DELAY).after(self.failures);
        self.failures += 1;
        self.retry_at = Some(now + pause);
        for (uid, due) in taken {
            self.mark_due(uid, due);
        }
    }

    /// Restarts the back-off, because space is about to be freed.
    pub(crate) fn reset_backoff(&mut self) {
        self.failures = 0;
    }

    /// Returns the time at which the next record is due.
    pub(crate) fn next_wake(&self) -> Option<Instant> {
        let due = self.due.values().map(|due| due.at).chain(self.objects.as_ref().map(|(_, at)| *at)).min()?;
        Some(self.retry_at.map_or(due, |retry| due.max(retry)))
    }

    /// Returns the earliest time for a retry after a failure.
    pub(crate) fn retry_at(&self) -> Option<Instant> {
        self.retry_at
    }

    fn mark_due(&mut self, uid: Arc<str>, due: Due) {
        let sooner = |before: &mut Due| {
            *before = Due {
                at: due.at.min(before.at),
                urgency: due.urgency.min(before.urgency),
                joins_next: due.joins_next || before.joins_next,
            };
        };
        self.due.entry(uid).and_modify(sooner).or_insert(due);
    }

    fn window(&self, now: Instant) -> Duration {
        match self.budget.is_spent(now) {
            true => self.limits.slow_window,
            false => self.limits.window,
        }
    }
}

/// A token bucket that limits the bytes written per hour.
#[derive(Debug)]
pub(crate) struct Budget {
    /// Bytes that remained at time `at`. Negative if the budget is overdrawn.
    left: i64,
    per_hour: u64,
    at: Instant,
}

impl Budget {
    pub(crate) fn spend(&mut self, now: Instant, bytes: u64) {
        let left = self.left_at(now).saturating_sub(i64::try_from(bytes).unwrap_or(i64::MAX));
        // Limit the debt, so that one idle hour always clears it.
        self.left = left.max(-i64::try_from(self.per_hour).unwrap_or(i64::MAX));
        self.at = now;
    }

    fn is_spent(&self, now: Instant) -> bool {
        self.left_at(now) < 0
    }

    fn has_half(&self, now: Instant) -> bool {
        self.left_at(now) >= (self.per_hour / 2).cast_signed()
    }

    fn left_at(&self, now: Instant) -> i64 {
        let millis = now.saturating_since(self.at).as_millis();
        let refill = u128::from(self.per_hour) * millis / 3_600_000;
        let full = i64::try_from(self.per_hour).unwrap_or(i64::MAX);
        self.left.saturating_add(i64::try_from(refill).unwrap_or(i64::MAX)).min(full)
    }
}
