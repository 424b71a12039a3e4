//! Time, with and without `std`.

use core::time::Duration;

/// Monotonic time, since no moment in particular.
pub fn now() -> Duration {
    crate::sys::system::now()
}

/// Sleeps for so long at least, which costs no fuel.
pub fn sleep(time: Duration) {
    crate::sys::system::sleep(time);
}

/// A timeout as plain imports take it. Rounded up: a wait must not end before its time.
pub(crate) fn milliseconds(timeout: Option<Duration>) -> i64 {
    let of = |time: Duration| {
        time.as_secs().saturating_mul(1000).saturating_add(time.subsec_nanos().div_ceil(1_000_000).into())
    };
    timeout.map_or(-1, |timeout| of(timeout).try_into().unwrap_or(i64::MAX))
}
