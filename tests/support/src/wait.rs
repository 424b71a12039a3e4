//! Polls for a condition, with a deadline.
//!
//! A deadline only ends a test that is stuck. It is far longer than a busy machine needs, and asserts nothing about speed.

use std::thread;
use std::time::{Duration, Instant};

/// Default time after which a test is considered stuck.
pub const TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(30);

/// The timeout and the polling interval of a wait.
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    timeout: Duration,
    interval: Option<Duration>,
}

/// Returns the pause before the next poll. It grows with the wait, because each poll costs CPU time.
pub(crate) fn back_off(shortest: Duration, waited: Duration) -> Duration {
    (waited / 8).clamp(shortest, shortest * 8)
}

impl Wait {
    /// Polls every 30 to 240 ms for up to [`TIMEOUT`].
    pub const DEFAULT: Self = Self { timeout: TIMEOUT, interval: None };

    /// Sets the time after which the wait fails.
    pub const fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets a fixed pause between two polls.
    pub const fn interval(self, interval: Duration) -> Self {
        Self { interval: Some(interval), ..self }
    }

    /// Polls until the closure returns a value. Returns `None` on timeout, so that the caller can report its logs.
    #[must_use]
    pub fn try_until<T>(self, mut poll: impl FnMut() -> Option<T>) -> Option<T> {
        let started = Instant::now();

        while started.elapsed() < self.timeout {
            if let Some(value) = poll() {
                return Some(value);
            }
            thread::sleep(self.interval.unwrap_or_else(|| back_off(POLL_INTERVAL, started.elapsed())));
        }

        // The condition may have been met while this thread was not scheduled.
        poll()
    }

    /// Polls until the closure returns a value. On timeout, panics with `what` as the name of the condition.
    #[track_caller]
    pub fn until<T>(self, what: &str, poll: impl FnMut() -> Option<T>) -> T {
        let Some(value) = self.try_until(poll) else { panic!("timed out waiting for: {what}") };
        value
    }
}

/// Calls [`Wait::try_until`] with the default timeout and interval.
#[must_use]
pub fn try_until<T>(poll: impl FnMut() -> Option<T>) -> Option<T> {
    Wait::DEFAULT.try_until(poll)
}

/// Calls [`Wait::until`] with the default timeout and interval.
#[track_caller]
pub fn until<T>(what: &str, poll: impl FnMut() -> Option<T>) -> T {
    Wait::DEFAULT.until(what, poll)
}

/// Like [`until`], for a condition without a value.
#[track_caller]
pub fn until_true(what: &str, mut condition: impl FnMut() -> bool) {
    until(what, || condition().then_some(()));
}

/// Runs a scenario in which a timer of the product, such as `--timeout`, has to expire after some other event.
///
/// The closure gets the timer's length in seconds, and returns `None` if the timer expired before the event that `what`
/// names. The scenario then runs again with a longer timer.
#[track_caller]
pub fn with_growing_timer<T>(what: &str, scenario: impl FnMut(u64) -> Option<T>) -> T {
    let Some(value) = [4, 16, 64].into_iter().find_map(scenario) else { panic!("every timer expired before: {what}") };
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_value_is_returned() {
        let mut polls = [None, None, Some(1), Some(2)].into_iter();
        assert_eq!(until("a value", || polls.next().flatten()), 1);
    }

    #[test]
    fn condition_is_polled_after_the_deadline() {
        assert_eq!(Wait::DEFAULT.timeout(Duration::ZERO).try_until(|| Some(1)), Some(1));
    }

    #[test]
    #[should_panic(expected = "timed out waiting for: the broker")]
    fn timeout_names_the_condition() {
        Wait::DEFAULT.timeout(Duration::ZERO).until("the broker", || None::<()>);
    }
}
