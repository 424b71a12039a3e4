//! Readiness reporting.

/// Reports whether the program is ready to do its work. On a microcontroller, an exec probe with the command
/// `[husk, ready]` checks this value.
///
/// # Examples
///
/// ```no_run
/// let port = husk_guest::env::var("PORT");
/// husk_guest::health::ready(port.is_some());
/// ```
pub fn ready(is_ready: bool) {
    crate::sys::ready(is_ready);
}
