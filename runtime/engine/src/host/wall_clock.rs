//! Whether the node's wall clock is synchronised. Like the clock, the state belongs to the whole process.

use std::sync::OnceLock;

static SOURCE: OnceLock<fn() -> bool> = OnceLock::new();

/// Sets the function that reports to guests whether the clock is synchronised. Only the first call has an effect.
///
/// The function runs on the guests' threads, and must not wait for a disk.
pub fn report_clock_with(is_synchronized: fn() -> bool) {
    let _ = SOURCE.set(is_synchronized);
}

/// Returns whether the clock is synchronised, or `None` if the engine runs without a node.
pub(super) fn is_synchronized() -> Option<bool> {
    SOURCE.get().map(|source| source())
}
