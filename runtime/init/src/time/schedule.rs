//! Decides when time servers are polled.

use std::time::{Duration, Instant};

use husk_util::Backoff;

/// Minimum interval between two polls. RFC 4330 forbids less than 15 s.
const MIN_INTERVAL: Duration = Duration::from_secs(16);
/// Interval after a successful poll, and the maximum after failures.
const MAX_INTERVAL: Duration = Duration::from_secs(1024);

/// The time of the last poll and the interval that follows it.
#[derive(Default)]
pub(super) struct Schedule {
    last: Option<Instant>,
    /// Number of consecutive failed polls.
    failures: u32,
    interval: Duration,
}

impl Schedule {
    /// Returns the time until the next poll is due.
    pub(super) fn delay(&self, now: Instant) -> Duration {
        self.last.map_or(Duration::ZERO, |last| (last + self.interval).saturating_duration_since(now))
    }

    /// Records a poll.
    pub(super) fn polled(&mut self, is_success: bool, now: Instant) {
        let backoff = Backoff::new(MIN_INTERVAL, MAX_INTERVAL).after(self.failures);
        self.last = Some(now);
        (self.interval, self.failures) =
            if is_success { (MAX_INTERVAL, 0) } else { (backoff, self.failures.saturating_add(1)) };
    }

    /// Shortens the interval to the minimum, because a lease has named servers that precede the last source.
    pub(super) fn servers_appeared(&mut self) {
        self.interval = MIN_INTERVAL;
    }

    /// Ends the backoff, because a change of the network may have removed the cause of the failures.
    pub(super) fn network_changed(&mut self) {
        if self.failures > 0 {
            (self.interval, self.failures) = (MIN_INTERVAL, 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_back_off_until_the_network_changes() {
        let (mut schedule, now) = (Schedule::default(), Instant::now());
        assert_eq!(schedule.delay(now), Duration::ZERO);
        let delays = [(); 8].map(|()| {
            schedule.polled(false, now);
            schedule.delay(now).as_secs()
        });
        assert_eq!(delays, [16, 32, 64, 128, 256, 512, 1024, 1024]);
        schedule.network_changed();
        assert_eq!(schedule.delay(now), MIN_INTERVAL);
    }

    #[test]
    fn flapping_link_does_not_add_polls() {
        let (mut schedule, now) = (Schedule::default(), Instant::now());
        schedule.polled(true, now);
        schedule.network_changed();
        assert_eq!(schedule.delay(now), MAX_INTERVAL);
    }
}
