//! What the program says of its own health.

/// Says whether the program can do its work now. On a microcontroller a probe with the command `[husk, ready]` asks for it.
pub fn ready(is_ready: bool) {
    crate::sys::ready(is_ready);
}
