//! The limit on the agent's own writes to flash: a token bucket that holds one day's worth.
//!
//! Every writer charges it after the fact, and asks it before work that can wait. As the bucket empties, the least
//! important work stops first.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use husk_core::Instant;
use serde_json::Value;

use crate::workload::{Tally, Workload};

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);
/// Time within which ext4 combines changes of metadata in one commit of its journal.
const JOURNAL_INTERVAL: Duration = Duration::from_secs(5);
/// Bytes that a root or a pod directory adds to the writes of others that are created at the same time.
pub(crate) const DIRECTORY_BYTES: u64 = 12 << 10;
/// Typical bytes that the pod of a Job causes to be written.
const RUN_BYTES: u64 = 64 << 10;

/// The origin of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteSource {
    /// Requests of clients, and objects from manifests or a cluster. They are counted, but never charged or delayed.
    Api,
    /// Pod records and the writes of the workload controllers.
    Store,
    /// Saved logs and timelines.
    Logs,
    /// The directories of the pods of Jobs.
    JobDirectories,
    /// The directories of other pods.
    PodDirectories,
}

impl WriteSource {
    pub(crate) const ALL: [(Self, &str); 5] = [
        (Self::Api, "api"),
        (Self::Store, "store"),
        (Self::Logs, "logs"),
        (Self::JobDirectories, "job_directories"),
        (Self::PodDirectories, "pod_directories"),
    ];

    /// Returns the bytes that ext4 adds once in each [`JOURNAL_INTERVAL`] with such writes.
    fn overhead(self) -> u64 {
        match self {
            Self::Api | Self::Store => 20 << 10,
            // The writer of logs syncs its metadata, and includes the cost itself.
            Self::Logs => 0,
            Self::JobDirectories | Self::PodDirectories => 56 << 10,
        }
    }

    /// Returns the refill time up to which such writes are charged.
    fn max_debt(self) -> Duration {
        match self {
            Self::Api => Duration::ZERO,
            // A restart never waits, so crash loops must not be able to stop the Jobs.
            Self::PodDirectories => WriteClass::Routine.allowance(),
            Self::Store | Self::Logs | Self::JobDirectories => DAY + 6 * HOUR,
        }
    }
}

/// A kind of work that waits for the budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteClass {
    /// Logs, except those of a new failure.
    Routine,
    /// Records of restarts and of readiness.
    Records,
    /// New Jobs and their pods, and the log of a new failure.
    Important,
}

impl WriteClass {
    /// Returns the part of the bucket that such work may use, as the time to refill it.
    fn allowance(self) -> Duration {
        match self {
            Self::Routine => 12 * HOUR,
            Self::Records => 18 * HOUR,
            Self::Important => DAY,
        }
    }
}

/// The write budget of a node. Clones share the same state. The default is unlimited.
#[derive(Clone, Debug)]
pub struct WriteBudget {
    bytes_per_day: u64,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    /// Time at which the bucket is full again.
    full_at: Instant,
    /// For each source, the bytes written and the end of its last journal interval.
    sources: [(u64, Instant); WriteSource::ALL.len()],
    /// The pods that Jobs have created since the bucket was last a fifth full.
    runs: Tally,
}

impl Default for WriteBudget {
    fn default() -> Self {
        Self::new(u64::MAX)
    }
}

impl WriteBudget {
    /// Creates a full bucket.
    pub fn new(bytes_per_day: u64) -> Self {
        let sources = WriteSource::ALL.map(|_| (0, Instant::ZERO));
        let state = State { full_at: Instant::ZERO, sources, runs: Tally::default() };
        Self { bytes_per_day: bytes_per_day.max(1), state: Arc::new(Mutex::new(state)) }
    }

    /// Records a write of `bytes`, and adds an estimate for the file system.
    pub fn charge(&self, now: Instant, source: WriteSource, mut bytes: u64) {
        if bytes == 0 {
            return;
        }

        let mut state = self.state();
        let (written, interval_end) = &mut state.sources[source as usize];
        if now >= *interval_end {
            *interval_end = now + JOURNAL_INTERVAL;
            bytes += source.overhead();
        }
        *written += bytes;

        let debt = state.full_at.saturating_since(now) + refill_time(bytes, self.bytes_per_day);
        state.full_at = state.full_at.max(now + debt.min(source.max_debt()));
    }

    /// Returns the earliest time at which work of this class may start.
    pub fn ready_at(&self, class: WriteClass) -> Instant {
        Instant::ZERO + self.state().full_at.since_epoch().saturating_sub(class.allowance())
    }

    /// Returns whether a Job may create this Pod, or a CronJob this Job.
    ///
    /// The last fifth of the bucket is shared by workload, so that one Job cannot stop all others.
    pub fn admits_run(&self, now: Instant, object: &Value) -> bool {
        // Crash loops can keep the bucket at the level for records, so this level is lower.
        if self.available(now) >= self.bytes_per_day / 5 {
            self.state().runs = Tally::default();
            return true;
        }

        let left = self.available(now).div_ceil(RUN_BYTES);
        self.state().runs.admits(&Workload::from_object(object), left)
    }

    /// Counts a Pod that a Job has created towards the share of its workload.
    pub fn count_run(&self, pod: &Value) {
        self.state().runs.add(&Workload::from_object(pod));
    }

    pub(crate) fn bytes_per_day(&self) -> u64 {
        self.bytes_per_day
    }

    /// Returns the bytes that are left in the bucket.
    pub(crate) fn available(&self, now: Instant) -> u64 {
        let left = DAY.saturating_sub(self.state().full_at.saturating_since(now));
        u64::try_from(u128::from(self.bytes_per_day) * left.as_millis() / DAY.as_millis()).unwrap_or(u64::MAX)
    }

    /// Returns the bytes that a source has written since the agent started.
    pub(crate) fn written(&self, source: WriteSource) -> u64 {
        self.state().sources[source as usize].0
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the time in which a bucket regains `bytes`.
pub(crate) fn refill_time(bytes: u64, bytes_per_day: u64) -> Duration {
    let nanos = DAY.as_nanos() * u128::from(bytes) / u128::from(bytes_per_day);
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PER_DAY: u64 = 64 << 20;

    #[test]
    fn greedy_writers_share_one_cap() {
        let budget = WriteBudget::new(PER_DAY);
        let writers = [
            (WriteSource::Logs, WriteClass::Routine),
            (WriteSource::Store, WriteClass::Records),
            (WriteSource::JobDirectories, WriteClass::Important),
        ];
        for minute in 0..30 * 24 * 60 {
            let now = Instant::ZERO + Duration::from_secs(60 * minute);
            for (source, _) in writers.into_iter().filter(|(_, class)| budget.ready_at(*class) <= now) {
                budget.charge(now, source, 100_000);
            }
        }

        let total: u64 = writers.iter().map(|(source, _)| budget.written(*source)).sum();
        assert!(total.abs_diff(31 * PER_DAY) < 1 << 20, "thirty days and the initial bucket: {total}");
    }

    #[test]
    fn crash_loops_do_not_use_up_the_share_of_a_cron_job() {
        let owner = serde_json::json!({"kind": "Job", "name": "report-29000000"});
        let pod = serde_json::json!({"metadata": {"namespace": "plant", "ownerReferences": [owner]}});
        let budget = WriteBudget::new(PER_DAY);

        for hour in 0..30 * 24 {
            let now = Instant::ZERO + HOUR * hour;
            for _ in 0..10_000 {
                if budget.ready_at(WriteClass::Records) <= now {
                    budget.charge(now, WriteSource::Store, RUN_BYTES);
                }
            }

            assert!(budget.admits_run(now, &pod), "at {hour}");
            budget.count_run(&pod);
        }
    }

    #[test]
    fn endless_job_leaves_runs_to_the_others() {
        let pod = |namespace: &str, job: &str| {
            let owner = serde_json::json!({"kind": "Job", "name": job});
            serde_json::json!({"metadata": {"namespace": namespace, "ownerReferences": [owner]}})
        };
        let budget = WriteBudget::new(PER_DAY);
        let run = |now: Instant, pod: Value| {
            let is_admitted = budget.admits_run(now, &pod);
            if is_admitted {
                budget.count_run(&pod);
                budget.charge(now, WriteSource::Store, RUN_BYTES);
            }
            is_admitted
        };

        for minute in 0..7 * 24 * 60 {
            let now = Instant::ZERO + Duration::from_secs(60 * minute);
            for attempt in 0..20 {
                run(now, pod("plant", "endless"));
                run(now, pod("scripts", &format!("import-{minute}-{attempt}")));
            }
            if minute % 120 == 0 {
                assert!(run(now, pod("office", "report-29000000")), "another namespace, at {minute}");
                assert!(run(now, pod("plant", &format!("once-{minute}"))), "another Job, at {minute}");
            }
        }

        let total = budget.written(WriteSource::Store);
        assert!((7 * PER_DAY..=8 * PER_DAY).contains(&total), "seven days and the initial bucket: {total}");
    }

    #[test]
    fn clients_and_restarts_do_not_stop_jobs() {
        let budget = WriteBudget::new(PER_DAY);
        let now = Instant::ZERO + DAY;
        budget.charge(now, WriteSource::Api, 10 * PER_DAY);
        assert_eq!(budget.available(now), PER_DAY);

        budget.charge(now, WriteSource::PodDirectories, 10 * PER_DAY);
        assert_eq!(budget.available(now), PER_DAY / 2);
        assert!(budget.ready_at(WriteClass::Important) < now);
    }
}
