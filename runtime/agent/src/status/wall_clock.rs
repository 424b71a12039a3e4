//! Conversion from node time, the kubelet's monotonic clock, to wall-clock time.

use std::sync::{Mutex, PoisonError};

use husk_api::WallClockEpoch;
use husk_node::host::clock::Clock;
use jiff::{SignedDuration, Timestamp};

/// Offset change beyond which the wall clock is considered to have been set. Smaller changes are drift.
const STEP_THRESHOLD: SignedDuration = SignedDuration::from_secs(2);

/// Tracks the offset between node time and the wall clock. When the wall clock is set, for example after a board
/// without an RTC boots, all timestamps shown afterwards follow it. No delay depends on it (RESTART-12).
pub(crate) struct WallClock {
    clock: Clock,
    zero: Mutex<Timestamp>,
}

impl WallClock {
    pub(crate) fn new(clock: Clock) -> Self {
        Self { clock, zero: Mutex::new(zero(&clock)) }
    }

    /// Returns the current mapping from node time to timestamps.
    pub(crate) fn now(&self) -> WallClockEpoch {
        let measured = zero(&self.clock);
        let mut stored = self.zero.lock().unwrap_or_else(PoisonError::into_inner);
        if measured.duration_since(*stored).abs() > STEP_THRESHOLD {
            *stored = measured;
        }
        WallClockEpoch(*stored)
    }
}

/// Returns the wall-clock time at which node time was zero, according to the current wall clock.
fn zero(clock: &Clock) -> Timestamp {
    Timestamp::now().checked_sub(clock.now().since_epoch()).unwrap_or(Timestamp::MIN)
}
