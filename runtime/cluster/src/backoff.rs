//! Exponential back-off with jitter, which keeps a fleet from retrying in step.

use std::time::Duration;

use husk_util::idle;
use ring::rand::{SecureRandom as _, SystemRandom};

use crate::{Error, simulation};

/// Delays that double up to a maximum. Each is drawn from the upper half of the current step.
#[derive(Clone, Debug)]
pub struct Backoff {
    steps: husk_util::Backoff,
}

impl Default for Backoff {
    /// Returns a back-off from 0.8 s to 30 s, like that of client-go's reflector.
    fn default() -> Self {
        Self::new(Duration::from_millis(800), Duration::from_secs(30))
    }
}

impl Backoff {
    /// Returns a back-off whose first delay is at most `initial`, and whose delays never exceed `max`.
    pub fn new(initial: Duration, max: Duration) -> Self {
        Self { steps: husk_util::Backoff::new(initial, max) }
    }

    /// Returns the next delay.
    pub fn next_delay(&mut self) -> Duration {
        jitter(self.steps.next_delay() / 2, 1.0)
    }

    /// Returns the delay after `error`, which is at least the error's [`Error::retry_after`].
    pub fn delay_after(&mut self, error: &Error) -> Duration {
        match (error, error.retry_after()) {
            // The client backs off between dials. A second back-off on top of it would delay the recovery.
            (Error::Unreachable { .. }, Some(until_dial)) => until_dial + jitter(self.steps.after(0) / 2, 1.0),
            (_, Some(requested)) => self.next_delay().max(jitter(requested, 0.25)),
            (_, None) => self.next_delay(),
        }
    }

    /// Starts again from the first delay.
    pub fn reset(&mut self) {
        self.steps.reset();
    }
}

/// Sleeps between two attempts or renewals. However long that takes, it is not a stall of the calling loop.
pub(crate) async fn pause(delay: Duration) {
    idle(tokio::time::sleep(delay)).await;
}

/// Returns a random duration between `base` and `base * (1 + factor)`.
pub fn jitter(base: Duration, factor: f64) -> Duration {
    let random = simulation::current().map_or_else(system_random, |simulation| simulation.random());
    let fraction = f64::from(random) / f64::from(u32::MAX);
    base.saturating_add(Duration::try_from_secs_f64(base.as_secs_f64() * factor * fraction).unwrap_or_default())
}

fn system_random() -> u32 {
    let mut bytes = [0x80; 4];
    // Without a source of randomness the delay is the middle of the range.
    let _ = SystemRandom::new().fill(&mut bytes);
    u32::from_le_bytes(bytes)
}

/// Waits until `deadline`, or forever if there is none.
pub(crate) async fn sleep_until(deadline: Option<tokio::time::Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
