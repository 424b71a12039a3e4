//! A token bucket for reports that must not flood their receiver. The caller passes in the time.

use std::time::Duration;

use tokio::time::Instant;

/// A rate limit that admits a burst of reports, and then one per interval.
#[derive(Clone, Copy, Debug)]
pub struct Allowance {
    burst: u32,
    interval: Duration,
    /// The time at which the whole burst is available again.
    full_at: Option<Instant>,
}

impl Allowance {
    /// Creates an allowance of which nothing is spent.
    pub const fn new(burst: u32, interval: Duration) -> Self {
        Self { burst, interval, full_at: None }
    }

    /// Returns the time for which the next report has to wait, or `None` if it is admitted now.
    pub fn wait_until(&self, now: Instant) -> Option<Instant> {
        let due = self.full_at?.checked_sub(self.interval * self.burst.saturating_sub(1))?;
        (now < due).then_some(due)
    }

    /// Records a report. One that was not admitted delays the next ones further.
    pub fn spend(&mut self, now: Instant) {
        self.full_at = Some(self.full_at.map_or(now, |time| time.max(now)) + self.interval);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn burst_is_followed_by_one_per_interval() {
        let start = Instant::now();
        let mut allowance = Allowance::new(3, Duration::from_secs(10));
        let mut admitted = Vec::new();

        for second in (0..25).chain(100..110) {
            let now = start + Duration::from_secs(second);
            if allowance.wait_until(now).is_none() {
                allowance.spend(now);
                admitted.push(second);
            }
        }
        assert_eq!(admitted, [0, 1, 2, 10, 20, 100, 101, 102]);
    }
}
