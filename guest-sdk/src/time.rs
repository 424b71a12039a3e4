//! Monotonic time, the time of day and sleeping, with or without `std`.

use core::time::Duration;

/// The start of 2020 as Unix time. A clock that is earlier has not been set: older firmware counts from its boot.
const EARLIEST: Duration = Duration::from_secs(1_577_836_800);

/// Returns the time since 1970-01-01 00:00 UTC, or `None` if the node's clock has not been set.
///
/// A microcontroller gets the time from its gateway after each boot. The result can jump, so use [`now`] for intervals.
pub fn since_epoch() -> Option<Duration> {
    crate::sys::system::since_epoch().filter(|time| *time >= EARLIEST)
}

/// Returns the monotonic time since an unspecified starting point.
pub fn now() -> Duration {
    crate::sys::system::now()
}

/// Sleeps for at least `time`. Sleeping consumes no fuel, the unit in which a guest's CPU use is metered.
pub fn sleep(time: Duration) {
    crate::sys::system::sleep(time);
}
