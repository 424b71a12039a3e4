//! The writes that wait for the disk or for the budget. This module performs no I/O and reads no clock.
//!
//! The writes of one pod are merged while they wait, and each keeps only its newest lines. A container that fails or
//! logs faster than the budget allows therefore needs a limited amount of memory.

use std::cmp::Reverse;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use husk_core::Instant;
use husk_core::io::PodUid;
use husk_engine::RawLine;

use super::budget::{Budget, Priority};
use super::format::{self, SavedExit};
use super::moves::Move;

/// Number of instances of each container whose output is kept.
pub(super) const MAX_INSTANCES: usize = 3;
/// Time after a pod's failure during which its further failures have a lower priority.
const REPEAT_WINDOW: Duration = Duration::from_secs(3600);
/// Maximum time between the successful runs of a CronJob that counts as frequent.
const FREQUENT_RUNS: Duration = Duration::from_secs(6 * 60);
/// Delay of the log of such a run. With the default history of three Jobs, its pod is removed by then.
const FREQUENT_RUN_DELAY: Duration = Duration::from_secs(20 * 60);
/// Delay before a failed write is attempted again.
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(60);

/// Unsaved output of one instance.
#[derive(Debug)]
pub(super) struct Chunk {
    pub(super) container: Arc<str>,
    /// The instance's `containerID`.
    pub(super) id: String,
    pub(super) lines: VecDeque<RawLine>,
    /// Number of lines before `lines` that were dropped.
    pub(super) skipped: u64,
    pub(super) exit: Option<SavedExit>,
}

/// The pending writes of one pod, in the order of the fields.
#[derive(Debug)]
pub(super) struct Batch {
    /// Whether the pod was removed, so that its logs must be deleted. A static pod may start again with the same uid.
    pub(super) remove: bool,
    pub(super) chunks: VecDeque<Chunk>,
    /// Whether the pod's timeline must be saved.
    pub(super) timeline: bool,
    priority: Priority,
    due: Instant,
}

/// The next step of the writer.
#[derive(Debug)]
pub(super) enum Step {
    Write(PodUid, Batch),
    Move(Move),
    SleepUntil(Instant),
    Idle,
}

#[derive(Debug)]
pub(super) struct Queue {
    pub(super) budget: Budget,
    /// Maximum size of a chunk in bytes.
    chunk_limit: u64,
    pending: HashMap<PodUid, Batch>,
    last_failures: HashMap<PodUid, Instant>,
    /// For each CronJob that has succeeded recently, the first pod of that series and the time of the last success.
    successes: HashMap<String, (PodUid, Instant)>,
}

impl Chunk {
    /// Drops the oldest lines beyond `limit` bytes in a file.
    pub(super) fn truncate(&mut self, limit: u64) {
        let mut size: u64 = self.lines.iter().map(format::size).sum();
        while size > limit && self.lines.len() > 1 {
            size -= self.lines.pop_front().as_ref().map_or(0, format::size);
            self.skipped += 1;
        }
        self.lines.shrink_to_fit();
    }
}

impl Batch {
    fn new(priority: Priority, due: Instant) -> Self {
        Self { remove: false, chunks: VecDeque::new(), timeline: false, priority, due }
    }

    pub(super) fn has_exit(&self) -> bool {
        self.chunks.iter().any(|chunk| chunk.exit.is_some())
    }

    fn add(&mut self, mut chunk: Chunk, limit: u64) {
        if let Some(known) = self.chunks.iter_mut().find(|known| known.id == chunk.id) {
            // Keep the lines contiguous, so that one count describes all that are missing.
            if chunk.skipped > 0 {
                known.skipped += chunk.skipped + known.lines.len() as u64;
                known.lines.clear();
            }
            known.lines.append(&mut chunk.lines);
            known.exit = chunk.exit;
            known.truncate(limit);
            return;
        }
        let is_same_container = |known: &Chunk| known.container == chunk.container;
        if self.chunks.iter().filter(|known| is_same_container(known)).count() >= MAX_INSTANCES
            && let Some(oldest) = self.chunks.iter().position(is_same_container)
        {
            self.chunks.remove(oldest);
        }
        chunk.truncate(limit);
        self.chunks.push_back(chunk);
    }
}

impl Queue {
    pub(super) fn new(bytes_per_day: u64, chunk_limit: u64) -> Self {
        Self {
            budget: Budget::new(bytes_per_day),
            chunk_limit,
            pending: HashMap::new(),
            last_failures: HashMap::new(),
            successes: HashMap::new(),
        }
    }

    /// Returns the priority for a failure of the pod at `now`, and records the failure.
    pub(super) fn failure_priority(&mut self, now: Instant, pod: &PodUid) -> Priority {
        match self.last_failures.insert(pod.clone(), now) {
            Some(last) if now.saturating_since(last) < REPEAT_WINDOW => Priority::Exit,
            _ => Priority::Failure,
        }
    }

    /// Returns when to save the log of a CronJob's successful run, and records the run.
    pub(super) fn success_due(&mut self, now: Instant, pod: &PodUid, cron_job: String) -> Instant {
        self.successes.retain(|_, (_, last)| now.saturating_since(*last) < FREQUENT_RUNS);
        let (first, last) = self.successes.entry(cron_job).or_insert_with(|| (pod.clone(), now));
        *last = now;
        if first == pod { now } else { now + FREQUENT_RUN_DELAY }
    }

    pub(super) fn push(&mut self, now: Instant, pod: &PodUid, chunk: Chunk, priority: Priority, timeline: bool) {
        let batch = self.pending.entry(pod.clone()).or_insert_with(|| Batch::new(priority, now));
        if priority > batch.priority {
            (batch.priority, batch.due) = (priority, batch.due.min(now));
        }
        batch.timeline |= timeline;
        batch.add(chunk, self.chunk_limit);
    }

    /// Replaces the pod's pending writes with the deletion of its logs.
    pub(super) fn remove(&mut self, now: Instant, pod: &PodUid) {
        self.last_failures.remove(pod);
        self.pending.insert(pod.clone(), Batch { remove: true, ..Batch::new(Priority::Output, now) });
    }

    /// Returns the earliest time at which a batch may be written. Deletions do not wait for the budget.
    fn ready_at(&self, batch: &Batch) -> Instant {
        match batch.remove && batch.chunks.is_empty() {
            true => batch.due,
            false => batch.due.max(self.budget.ready_at(batch.priority)),
        }
    }

    pub(super) fn contains(&self, pod: &PodUid) -> bool {
        self.pending.contains_key(pod)
    }

    /// Returns whether the pod has an exit that waits only for the writer, and not for the budget or a retry.
    pub(super) fn has_due_exit(&self, now: Instant, pod: &PodUid) -> bool {
        self.pending.get(pod).is_some_and(|batch| batch.has_exit() && self.ready_at(batch) <= now)
    }

    /// Returns whether the log of a new failure waits only for the writer.
    pub(super) fn has_due_failure(&self, now: Instant) -> bool {
        self.pending.values().any(|batch| batch.priority == Priority::Failure && self.ready_at(batch) <= now)
    }

    /// Ends the delay of a pod's pending writes.
    pub(super) fn expedite(&mut self, now: Instant, pod: &PodUid) {
        if let Some(batch) = self.pending.get_mut(pod) {
            batch.due = batch.due.min(now);
        }
    }

    /// Takes the most important batch that may be written at `now`.
    pub(super) fn next(&mut self, now: Instant) -> Step {
        let ready_at = |batch: &Batch| self.ready_at(batch);
        let ready = self.pending.iter().filter(|(_, batch)| ready_at(batch) <= now);
        let first = ready.min_by_key(|(_, batch)| (Reverse(batch.priority), batch.due)).map(|(pod, _)| pod.clone());
        let earliest = self.pending.values().map(ready_at).min();
        match first.and_then(|pod| self.pending.remove_entry(&pod)) {
            Some((pod, batch)) => Step::Write(pod, batch),
            None => earliest.map_or(Step::Idle, Step::SleepUntil),
        }
    }

    /// Takes all batches regardless of the budget, the most important first.
    pub(super) fn drain(&mut self) -> Vec<(PodUid, Batch)> {
        let mut all: Vec<_> = self.pending.drain().collect();
        all.sort_by_key(|(_, batch)| Reverse(batch.priority));
        all
    }

    /// Puts back the unwritten part of a batch, ahead of any writes that were added since it was taken.
    pub(super) fn retry(&mut self, now: Instant, pod: PodUid, mut batch: Batch) {
        batch.due = now + RETRY_DELAY;
        match self.pending.remove(&pod) {
            Some(newer) if newer.remove => batch = newer,
            Some(newer) => {
                batch.timeline |= newer.timeline;
                batch.priority = batch.priority.max(newer.priority);
                for chunk in newer.chunks {
                    batch.add(chunk, self.chunk_limit);
                }
            }
            None => {}
        }
        self.pending.insert(pod, batch);
    }
}
