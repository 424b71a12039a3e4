//! The CPU time of a guest thread.
//!
//! Reading it is a system call, which costs a noticeable part of a short HTTP request. Shortly after a reading, the
//! scheduler therefore extrapolates with the monotonic clock. That is exact unless the kernel has preempted the thread,
//! and the next reading removes the error.

use std::cell::Cell;
use std::time::{Duration, Instant};

pub(crate) use husk_util::payer::thread_cpu_time;

/// Maximum time for which a reading is extrapolated, and thus the maximum error of an estimate.
const MAX_AGE: Duration = Duration::from_micros(200);

#[derive(Clone, Copy)]
struct Reading {
    at: Instant,
    used: Duration,
}

thread_local! {
    /// The latest reading, unless this thread has slept since.
    static LATEST: Cell<Option<Reading>> = const { Cell::new(None) };
}

/// Returns the CPU time used by the calling thread, or up to [`MAX_AGE`] more.
pub(super) fn estimate(now: Instant) -> Duration {
    estimate_with(now, thread_cpu_time)
}

/// Discards the latest reading. A thread must call this function after it has slept.
pub(super) fn invalidate() {
    LATEST.set(None);
}

fn estimate_with(now: Instant, read: impl FnOnce() -> Duration) -> Duration {
    let recent = LATEST.get().filter(|reading| now - reading.at < MAX_AGE);
    let reading = recent.unwrap_or_else(|| Reading { at: now, used: read() });

    LATEST.set(Some(reading));
    reading.used + (now - reading.at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_slices_share_a_reading() {
        let start = Instant::now();
        let mut readings = 0;
        invalidate();

        for used in (0..100).map(|slice| MAX_AGE / 10 * slice) {
            let estimate = estimate_with(start + used, || {
                readings += 1;
                used
            });
            assert_eq!(estimate, used);
        }
        assert_eq!(readings, 10);
    }

    #[test]
    fn sleep_is_not_counted() {
        let start = Instant::now();
        for now in [start, start + MAX_AGE / 2] {
            invalidate();
            assert_eq!(estimate_with(now, || Duration::ZERO), Duration::ZERO);
        }
    }
}
