//! A periodic loop that measures its own jitter. The benchmarks include it, so that native and guest code are the same.

use std::thread::sleep;
use std::time::{Duration, Instant};

/// Interval between two wake-ups.
pub(crate) const PERIOD: Duration = Duration::from_millis(10);

/// Wakes up `count` times, and returns how late each wake-up was, in microseconds.
pub(crate) fn lateness(count: usize) -> Vec<u64> {
    let mut due = Instant::now();
    let wait = |_| {
        // A missed period is skipped, so that one stall counts once.
        while due <= Instant::now() {
            due += PERIOD;
        }
        sleep(due.saturating_duration_since(Instant::now()));
        due.elapsed().as_micros() as u64
    };
    (0..count).map(wait).collect()
}
