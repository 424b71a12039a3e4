//! Conversion from node time, the kubelet's monotonic clock, to wall-clock time.

use std::sync::{Mutex, PoisonError};

use husk_api::WallClockEpoch;
use husk_node::host::clock::Clock;
use jiff::{SignedDuration, Timestamp};

/// Error of the offset that is tolerated, so that timestamps do not change between readings.
const TOLERANCE: SignedDuration = SignedDuration::from_millis(100);

/// Tracks the offset between node time and the wall clock. When the wall clock is set, for example after a board
/// without an RTC boots, all timestamps shown afterwards follow it. No delay depends on it (RESTART-12).
pub(crate) struct WallClock {
    clock: Clock,
    zero: Mutex<Timestamp>,
}

impl WallClock {
    pub(crate) fn new(clock: Clock) -> Self {
        Self { clock, zero: Mutex::new(measure_zero(&clock)[0]) }
    }

    /// Returns the current mapping from node time to timestamps.
    pub(crate) fn now(&self) -> WallClockEpoch {
        let mut stored = self.zero.lock().unwrap_or_else(PoisonError::into_inner);
        *stored = corrected(*stored, measure_zero(&self.clock));
        WallClockEpoch(*stored)
    }
}

/// Returns the earliest and the latest wall-clock time at which node time can have been zero. They differ if the thread
/// is preempted between the readings of the two clocks.
fn measure_zero(clock: &Clock) -> [Timestamp; 2] {
    let before = Timestamp::now();
    let elapsed = clock.now().since_epoch();
    [before, Timestamp::now()].map(|wall| wall.checked_sub(elapsed).unwrap_or(Timestamp::MIN))
}

fn corrected(stored: Timestamp, [earliest, latest]: [Timestamp; 2]) -> Timestamp {
    let nearest = stored.max(earliest).min(latest);
    if nearest.duration_since(stored).abs() > TOLERANCE { nearest } else { stored }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_follows_steps_but_not_slow_readings() {
        let at = |millis| Timestamp::from_millisecond(millis).expect("a time");
        for (measured, expected) in [([-3000, 1], 0), ([20, 21], 0), ([1900, 1901], 1900), ([-901, -900], -900)] {
            assert_eq!(corrected(at(0), measured.map(at)), at(expected), "{measured:?}");
        }
    }
}
