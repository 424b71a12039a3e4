//! A token bucket, in units of time.

use std::time::Duration;

/// Limits an average rate. Each use costs time, and the total may be ahead of the clock by the burst.
pub(crate) struct Budget {
    burst: Duration,
    spent_until: Duration,
}

impl Budget {
    pub(crate) fn new(burst: Duration) -> Self {
        Self { burst, spent_until: Duration::ZERO }
    }

    /// Returns the earliest time of the next use.
    pub(crate) fn available_at(&self) -> Duration {
        self.spent_until.saturating_sub(self.burst)
    }

    pub(crate) fn spend(&mut self, cost: Duration, now: Duration) {
        self.spent_until = self.spent_until.max(now) + cost;
    }
}
