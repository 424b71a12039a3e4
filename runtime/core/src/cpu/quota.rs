//! CPU bandwidth control: a quota of CPU time per period.

use crate::time::{Duration, Instant};

/// Length of a period: the default of the kubelet's `cpuCFSQuotaPeriod`.
pub const PERIOD: Duration = Duration::from_millis(100);

const PERIOD_NANOS: u64 = 100_000_000;

/// Throttling statistics, as in a cgroup's `cpu.stat`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuotaStats {
    /// Number of periods with any CPU usage (`nr_periods`).
    pub periods: u64,
    /// Number of periods in which a task waited because the quota was exhausted (`nr_throttled`).
    pub throttled_periods: u64,
    /// Total time that tasks waited because the quota was exhausted (`throttled_usec`).
    pub throttled: Duration,
}

impl core::ops::Add for QuotaStats {
    type Output = Self;

    fn add(self, more: Self) -> Self {
        Self {
            periods: self.periods + more.periods,
            throttled_periods: self.throttled_periods + more.throttled_periods,
            throttled: self.throttled + more.throttled,
        }
    }
}

/// The CPU quota of a pod or container.
#[derive(Clone, Debug)]
pub(super) struct Quota {
    /// Quota per period, in nanoseconds.
    per_period: i64,
    /// Quota left in the current period. Negative if a time slice overran; the debt carries over to later periods.
    left: i64,
    /// Index of the current period.
    period: u64,
    /// Whether the current period has been counted in `stats.periods`.
    is_counted: bool,
    /// Time since which a task has been waiting for a refill.
    waits_since: Option<Instant>,
    stats: QuotaStats,
}

impl Quota {
    pub(super) fn new(now: Instant, per_period: Duration) -> Self {
        let per_period = nanos(per_period);
        Self {
            per_period,
            left: per_period,
            period: period_index(now),
            is_counted: false,
            waits_since: None,
            stats: QuotaStats::default(),
        }
    }

    /// Changes the quota. CPU time already used in this period still counts.
    pub(super) fn change(&mut self, now: Instant, per_period: Duration) {
        self.refill(now);
        let used = self.per_period.saturating_sub(self.left);
        self.per_period = nanos(per_period);
        self.left = self.per_period.saturating_sub(used);
    }

    pub(super) fn spend(&mut self, now: Instant, used: Duration) {
        self.refill(now);
        self.left = self.left.saturating_sub(nanos(used));
        self.stats.periods += u64::from(!self.is_counted);
        self.is_counted = true;
    }

    /// Returns true if the quota is exhausted.
    pub(super) fn is_used_up(&mut self, now: Instant) -> bool {
        self.refill(now);
        let is_used_up = self.left <= 0;
        if !is_used_up && let Some(since) = self.waits_since.take() {
            self.stats.throttled += now.saturating_since(since);
        }
        is_used_up
    }

    /// Records that a task is waiting for a refill.
    pub(super) fn wait(&mut self, now: Instant) {
        if self.waits_since.is_none() {
            self.waits_since = Some(now);
            self.stats.throttled_periods += 1;
        }
    }

    /// Returns when quota is available again.
    pub(super) fn refills_at(&self) -> Instant {
        let missing = self.left.saturating_neg().max(0).cast_unsigned();
        let periods = missing / self.per_period.cast_unsigned() + 1;
        Instant::from_nanos((self.period.saturating_add(periods)).saturating_mul(PERIOD_NANOS))
    }

    pub(super) fn stats(&self) -> QuotaStats {
        self.stats
    }

    fn refill(&mut self, now: Instant) {
        let current_period = period_index(now);
        let elapsed_periods = current_period.saturating_sub(self.period);
        if elapsed_periods == 0 {
            return;
        }
        self.period = current_period;
        self.is_counted = false;
        // A debt of more than one period's quota takes whole periods to repay.
        let owed_periods = self.left.saturating_neg().max(0) / self.per_period;
        let in_debt = owed_periods.cast_unsigned().min(elapsed_periods);
        self.stats.periods += in_debt;
        if self.waits_since.is_some() {
            self.stats.throttled_periods += in_debt;
        }
        let elapsed_periods = i64::try_from(elapsed_periods).unwrap_or(i64::MAX);
        self.left = self.left.saturating_add(self.per_period.saturating_mul(elapsed_periods)).min(self.per_period);
    }
}

fn period_index(at: Instant) -> u64 {
    at.as_nanos() / PERIOD_NANOS
}

fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX).max(0)
}
