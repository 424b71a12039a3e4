//! Reports of lasting failures and of losses, for the node. Times are durations since the guest's start.

use std::fmt;
use std::time::Duration;

use crate::node;

/// Time after which a failure counts as lasting.
pub const LASTING: Duration = Duration::from_secs(20);
/// Interval between the events of an alarm. The node treats a warning as current for a minute longer.
pub const REPEAT: Duration = Duration::from_secs(300);

/// The events about one subject, such as the broker. Each subject has its own limit, so that it cannot displace another.
#[derive(Default)]
pub struct Alarm {
    next_event: Duration,
    failing_since: Option<Duration>,
    reported: u64,
    due: Option<Duration>,
}

impl Alarm {
    /// Raises an event, unless the last one is younger than [`REPEAT`]. Returns whether it did.
    pub fn raise(&mut self, now: Duration, message: fmt::Arguments<'_>) -> bool {
        let is_due = now >= self.next_event;
        if is_due {
            node::warn(&message.to_string());
            self.next_event = now.saturating_add(REPEAT);
        }
        is_due
    }

    /// Records the current state, and raises events while a failure has lasted for [`LASTING`].
    pub fn failure(&mut self, now: Duration, is_failing: bool, message: fmt::Arguments<'_>) {
        self.failing_since = is_failing.then(|| self.failing_since.unwrap_or(now));
        let lasting_at = self.failing_since.map(|since| since + LASTING);
        if lasting_at.is_some_and(|time| now >= time) {
            self.raise(now, message);
        }
        self.due = lasting_at.map(|time| time.max(self.next_event));
    }

    /// Raises an event if `total` has grown since the last one. Before an exit, pass `Duration::MAX` to report the rest.
    pub fn loss(&mut self, now: Duration, total: u64, message: fmt::Arguments<'_>) {
        if total > self.reported && self.raise(now, message) {
            self.reported = total;
        }
        self.due = (total > self.reported).then_some(self.next_event);
    }

    /// Returns the time at which [`Self::failure`] or [`Self::loss`] must be called again.
    pub fn due(&self) -> Option<Duration> {
        self.due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_is_reported_only_while_it_lasts() {
        let mut alarm = Alarm::default();
        for second in 0..2000 {
            alarm.failure(Duration::from_secs(second), matches!(second, ..15 | 100..800), format_args!("{second}"));
        }
        assert_eq!(node::take_warnings(), ["120", "420", "720"]);
        assert_eq!(alarm.due(), None);
    }

    #[test]
    fn last_loss_is_reported() {
        let mut alarm = Alarm::default();
        for second in 0..2000 {
            let total = second.min(7);
            alarm.loss(Duration::from_secs(second), total, format_args!("{total}"));
        }
        assert_eq!(node::take_warnings(), ["1", "7"]);
    }
}
