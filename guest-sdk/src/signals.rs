//! Signals sent by the node, such as SIGTERM when the pod is deleted.
//!
//! Receiving signals through this module makes the guest import the lifecycle interface, which declares that it handles
//! signals.

use core::sync::atomic::{AtomicU8, Ordering};
use core::time::Duration;

use crate::{sys, time};

#[cfg(not(target_family = "wasm"))]
pub use crate::sys::native;
pub use crate::sys::signal::Signal;

/// Removes and returns the oldest pending signal, if any. Never blocks.
pub fn next() -> Option<Signal> {
    sys::next()
}

/// Blocks until a signal is pending, then removes and returns it. Returns `None` if `timeout` expires first. A
/// `timeout` of `None` waits indefinitely.
pub fn wait(timeout: Option<Duration>) -> Option<Signal> {
    sys::wait(timeout)
}

/// Opens a file that `poll` reports as readable while a signal is pending, to wait for signals together with sockets.
/// The file is empty; [`next`] removes the signal.
///
/// # Errors
/// Fails with `Unsupported` on targets other than `wasm32-wasip2`, and with `NotFound` on older agents.
#[cfg(not(target_os = "none"))]
pub fn poll_file() -> std::io::Result<std::fs::File> {
    if cfg!(all(target_os = "wasi", target_env = "p2")) {
        std::fs::File::open("/proc/self/signals")
    } else {
        Err(std::io::ErrorKind::Unsupported.into())
    }
}

/// Blocks until a stop signal arrives and returns it, or returns `None` when `timeout` expires. Other signals are
/// discarded.
///
/// # Examples
///
/// ```no_run
/// use std::time::Duration;
///
/// while husk_guest::signals::wait_for_stop(Duration::from_secs(5)).is_none() {
///     husk_guest::info!("taking a sample");
/// }
/// ```
pub fn wait_for_stop(timeout: Duration) -> Option<Signal> {
    let started = time::now();
    loop {
        if let Some(signal) = stop_requested() {
            return Some(signal);
        }
        let remaining = timeout.saturating_sub(time::now() - started);
        if remaining.is_zero() {
            return None;
        }
        if let Some(signal) = wait(Some(remaining)).filter(|signal| signal.is_stop()) {
            STOPPED_BY.store(signal as u8, Ordering::Relaxed);
        }
    }
}

/// Returns the stop signal if one has arrived, without blocking. Once it has returned a signal, it keeps returning that
/// signal. Other signals are discarded.
pub fn stop_requested() -> Option<Signal> {
    if STOPPED_BY.load(Ordering::Relaxed) == 0 {
        while let Some(signal) = next() {
            if signal.is_stop() {
                STOPPED_BY.store(signal as u8, Ordering::Relaxed);
                break;
            }
        }
    }
    Signal::from_number(i32::from(STOPPED_BY.load(Ordering::Relaxed)))
}

/// Number of the stop signal that was received, or 0 if none was.
static STOPPED_BY: AtomicU8 = AtomicU8::new(0);
