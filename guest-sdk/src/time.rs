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

/// Converts a timeout to the milliseconds that core module imports expect, with -1 for no timeout. Rounds up so that a
/// wait never ends early.
pub(crate) fn milliseconds(timeout: Option<Duration>) -> i64 {
    let to_millis = |time: Duration| {
        time.as_secs().saturating_mul(1000).saturating_add(time.subsec_nanos().div_ceil(1_000_000).into())
    };
    timeout.map_or(-1, |timeout| to_millis(timeout).try_into().unwrap_or(i64::MAX))
}
