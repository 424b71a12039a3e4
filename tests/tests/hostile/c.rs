//! Attacks written in C, which has no safety checks of its own.

use crate::hostile::arena::assert_contained;
use crate::hostile::attack::{Attack, Guest, with_data};

/// Error number in the guest's C library.
const NOT_PERMITTED: i64 = 63;
/// Exit code that corresponds to SIGSEGV on Linux.
const FAULT: i64 = 139;

fn vandal(name: &'static str, mode: &'static str) -> Attack {
    Attack::new(name, Guest::Vandal(mode)).with(with_data)
}

// spec: RES-04
// spec: RES-06
#[test]
fn c_programs_harm_only_themselves() {
    if !husk_prerequisites::built::has_c_guests() {
        return;
    }

    assert_contained([
        vandal("an out-of-bounds write", "wild-write").exits(FAULT),
        vandal("a buffer overflow", "overflow").exits(FAULT),
        vandal("a call through an invalid pointer", "wild-call").exits(FAULT),
        vandal("a stack overflow", "deeper").exits(FAULT),
        vandal("a memory leak", "hoard").memory(32).oom_killed(),
        vandal("a double free", "twice").exits(0),
        vandal("opening /proc, /dev and host files", "snoop").exits(NOT_PERMITTED),
        vandal("endless file creation and removal", "churn"),
        vandal("output without newlines", "babble").writes("aaaa"),
        vandal("waits with zero timeout", "impatient"),
    ]);
}
