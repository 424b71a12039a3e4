//! The log of connections and requests that a listener refuses.

use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Minimum interval between two lines, because any peer can cause refusals and the log may be on flash.
const INTERVAL: Duration = Duration::from_secs(60);

/// A rate-limited log of refusals.
#[derive(Default)]
pub(super) struct Refusals(Mutex<State>);

#[derive(Default)]
struct State {
    logged_at: Option<Instant>,
    /// Number of refusals since the last line.
    suppressed: u64,
}

impl Refusals {
    /// Logs a refusal, unless one was logged recently. `client` is `None` if it affects all clients.
    pub(super) fn log(&self, client: Option<IpAddr>, cause: &str) {
        let due = self.0.lock().unwrap_or_else(PoisonError::into_inner).record(Instant::now());
        if let Some(suppressed) = due {
            let client = client.map(tracing::field::display);
            tracing::warn!(client, suppressed, "the API refuses a client: {cause}");
        }
    }
}

impl State {
    /// Counts a refusal. If it is to be logged, returns the number of those that were not.
    fn record(&mut self, now: Instant) -> Option<u64> {
        if self.logged_at.is_some_and(|time| now < time + INTERVAL) {
            self.suppressed += 1;
            return None;
        }

        self.logged_at = Some(now);
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_refusal_is_logged_per_interval() {
        let start = Instant::now();
        let mut state = State::default();
        let logged = [0, 1, 59, 60, 61].map(|seconds| state.record(start + Duration::from_secs(seconds)));
        assert_eq!(logged, [Some(0), None, None, Some(2), None]);
    }
}
