//! Crash-loop back-off of one container (RESTART-02, RESTART-03, RESTART-05, RESTART-06).
//!
//! The first restart is immediate. Each later restart waits twice as long as the previous one, measured from the
//! container's exit. The delay advances when the container is restarted, not when it exits. Times are monotonic, so
//! wall-clock changes do not affect a delay (RESTART-12).

use alloc::string::String;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::time::{Duration, Instant};

/// The back-off resets if a container exits more than this long after its last restart (RESTART-03).
const RESET_AFTER: Duration = Duration::from_secs(600);

/// The back-off delays of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackoffConfig {
    /// The first delay.
    pub base: Duration,
    /// The maximum delay.
    pub max: Duration,
}

impl BackoffConfig {
    /// Returns the default delays: 10 s, 20 s, … up to 300 s or the node's `maxContainerRestartPeriod` (RESTART-05).
    pub fn standard(node_max: Option<Duration>) -> Self {
        Self::capped(Duration::from_secs(10), node_max.unwrap_or(Duration::from_secs(300)))
    }

    /// Returns the delays of the `ReduceDefaultCrashLoopBackOffDecay` feature gate: 1 s, 2 s, … 60 s. The node's
    /// maximum takes precedence (RESTART-06).
    pub fn reduced(node_max: Option<Duration>) -> Self {
        Self::capped(Duration::from_secs(1), node_max.unwrap_or(Duration::from_secs(60)))
    }

    fn capped(base: Duration, max: Duration) -> Self {
        Self { base: base.min(max), max }
    }
}

impl Default for BackoffConfig {
    fn default() -> Self {
        Self::standard(None)
    }
}

/// The back-off state of one container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backoff {
    /// `None` until the first restart.
    last: Option<LastRestart>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct LastRestart {
    /// The delay before the next restart.
    delay: Duration,
    /// Time of the last restart.
    at: Instant,
}

impl Backoff {
    /// Returns the delay before the next restart, or `None` before the first restart.
    pub fn delay(&self) -> Option<Duration> {
        self.last.map(|last| last.delay)
    }

    /// Returns when a container that exited at `finished_at` may restart, or `None` if it may restart immediately.
    pub fn release_at(&self, finished_at: Instant) -> Option<Instant> {
        self.unexpired(finished_at).map(|last| finished_at + last.delay)
    }

    /// Records that the container that exited at `finished_at` restarts at `now`, and advances the delay.
    pub fn next(&mut self, finished_at: Instant, now: Instant, config: &BackoffConfig) {
        let delay =
            self.unexpired(finished_at).map_or(config.base, |last| last.delay.saturating_mul(2).min(config.max));
        self.last = Some(LastRestart { delay, at: now });
    }

    /// Resets the back-off. Called when the container's definition changes.
    pub fn reset(&mut self) {
        self.last = None;
    }

    fn unexpired(&self, finished_at: Instant) -> Option<LastRestart> {
        self.last.filter(|last| finished_at.saturating_since(last.at) <= RESET_AFTER)
    }
}

/// Returns the `CrashLoopBackOff` message (RESTART-04), such as `back-off 1m20s restarting failed container=app
/// pod=web_default(uid)`.
pub fn message(delay: Duration, container: &str, pod: &str, namespace: &str, uid: &str) -> String {
    alloc::format!(
        "back-off {} restarting failed container={container} pod={pod}_{namespace}({uid})",
        GoDuration(delay)
    )
}

/// A duration that is displayed in Go's format: `40s`, `1m20s`, `5m0s`, `1.5s`, `250ms`.
#[derive(Clone, Copy, Debug)]
pub struct GoDuration(pub Duration);

impl fmt::Display for GoDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seconds, millis) = (self.0.as_secs(), self.0.subsec_millis());
        if seconds == 0 && millis > 0 {
            return write!(f, "{millis}ms");
        }
        let (hours, minutes, seconds) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
        if hours > 0 {
            write!(f, "{hours}h")?;
        }
        if hours > 0 || minutes > 0 {
            write!(f, "{minutes}m")?;
        }
        if millis == 0 {
            return write!(f, "{seconds}s");
        }
        let fraction = alloc::format!("{millis:03}");
        write!(f, "{seconds}.{}s", fraction.trim_end_matches('0'))
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;
    use alloc::vec::Vec;

    use super::*;

    /// Returns the delays between exit and restart of a container whose runs last `runs` seconds.
    fn delays(config: BackoffConfig, runs: &[u64]) -> Vec<u64> {
        let (mut backoff, mut now) = (Backoff::default(), Instant::ZERO);
        let delay_after = |run: &u64| {
            let finished = now + Duration::from_secs(*run);
            now = backoff.release_at(finished).unwrap_or(finished);
            backoff.next(finished, now, &config);
            now.saturating_since(finished).as_secs()
        };
        runs.iter().map(delay_after).collect()
    }

    #[test]
    fn first_restart_is_immediate_then_delays_double() {
        assert_eq!(delays(BackoffConfig::default(), &[1; 8]), [0, 10, 20, 40, 80, 160, 300, 300]);
    }

    #[test]
    fn resets_after_ten_minutes_of_running() {
        assert_eq!(delays(BackoffConfig::default(), &[1, 1, 1, 600, 601, 1]), [0, 10, 20, 40, 0, 10]);
    }

    #[test]
    fn node_maximum_caps_first_delay() {
        assert_eq!(delays(BackoffConfig::standard(Some(Duration::from_secs(5))), &[1; 3]), [0, 5, 5]);
    }

    #[test]
    fn reduced_mode_spans_one_second_to_one_minute() {
        assert_eq!(delays(BackoffConfig::reduced(None), &[1; 9]), [0, 1, 2, 4, 8, 16, 32, 60, 60]);
        assert_eq!(delays(BackoffConfig::reduced(Some(Duration::from_secs(3))), &[1; 4]), [0, 1, 2, 3]);
    }

    #[test]
    fn durations_use_go_format() {
        let formatted = |millis| GoDuration(Duration::from_millis(millis)).to_string();
        assert_eq!(
            [10_000, 80_000, 300_000, 3_600_000, 7_384_050, 1_500, 250, 0].map(formatted),
            ["10s", "1m20s", "5m0s", "1h0m0s", "2h3m4.05s", "1.5s", "250ms", "0s"]
        );
    }
}
