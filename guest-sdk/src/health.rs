//! Readiness reporting.

/// Reports whether the program is ready to do its work. On a microcontroller, an exec probe with the command
/// `[husk, ready]` checks this value.
pub fn ready(is_ready: bool) {
    crate::sys::ready(is_ready);
}
