//! Monotonic time and sleeping, with or without `std`.

use core::time::Duration;

/// Returns the monotonic time since an unspecified starting point.
pub fn now() -> Duration {
    crate::sys::system::now()
}

/// Sleeps for at least `time`. Sleeping consumes no fuel, the unit in which a guest's CPU use is metered.
pub fn sleep(time: Duration) {
    crate::sys::system::sleep(time);
}
