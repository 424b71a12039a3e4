//! The limit on flash writes: a token bucket that holds six hours' worth of the daily budget.

use std::time::Duration;

use husk_core::Instant;

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// The importance of a write. Less important writes leave a part of the bucket to the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    /// Output of a running container.
    Output,
    /// A successful exit, or a failure of a pod that has failed recently.
    Exit,
    /// A pod's first failure in an hour.
    Failure,
}

#[derive(Debug)]
pub(super) struct Budget {
    bytes_per_day: u64,
    /// Time at which the bucket is full again.
    full_at: Instant,
}

impl Budget {
    pub(super) fn new(bytes_per_day: u64) -> Self {
        Self { bytes_per_day: bytes_per_day.max(1), full_at: Instant::ZERO }
    }

    /// Returns the earliest time at which a write of this priority may start.
    pub(super) fn ready_at(&self, priority: Priority) -> Instant {
        let hours = match priority {
            Priority::Output => 2,
            Priority::Exit => 4,
            Priority::Failure => 6,
        };
        Instant::ZERO + self.full_at.since_epoch().saturating_sub(HOUR * hours)
    }

    pub(super) fn charge(&mut self, now: Instant, bytes: u64) {
        let nanos = DAY.as_nanos() * u128::from(bytes) / u128::from(self.bytes_per_day);
        self.full_at = self.full_at.max(now) + Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX));
    }
}
