//! Requests another boot if this one had to do without data that may be usable later.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// Number of consecutive polls after which a card counts as recovered, if the reboot discards changes in memory.
pub(super) const STABLE_POLLS: u8 = 10;

static IS_DUE: AtomicBool = AtomicBool::new(false);

/// Starts a thread that requests the boot when a condition has held at `polls` consecutive polls.
pub(super) fn when(polls: u8, condition: Box<dyn Fn() -> bool + Send>) {
    thread::spawn(move || {
        let mut passed = 0;
        while passed < polls {
            thread::sleep(POLL_INTERVAL);
            passed = if condition() { passed + 1 } else { 0 };
        }
        IS_DUE.store(true, Ordering::Relaxed);
    });
}

/// Returns the reason for a reboot, if one is due.
pub(crate) fn reason() -> Option<&'static str> {
    IS_DUE.load(Ordering::Relaxed).then_some("the card may have recovered")
}
