//! Attacks on host functions: WASI calls with invalid or extreme arguments.

use husk_test_support::wat::{call, forever, guest, guest_with};

use crate::hostile::arena::assert_contained;
use crate::hostile::attack::Attack;

/// WASI error numbers.
const BADF: i64 = 8;
const INVAL: i64 = 28;
const NOMEM: i64 = 48;
const NOT_A_SOCKET: i64 = 57;
/// Exit code of a guest that is aborted for violating a rule, such as passing an out-of-bounds pointer.
const ABORTED: i64 = 134;

#[test]
fn invalid_host_calls_harm_only_the_caller() {
    let write =
        |vectors: &str, count: &str| call("fd_write", &format!("(i32.const 1) {vectors} {count} (i32.const 0)"));
    assert_contained([
        Attack::new("a million subscriptions", guest_with(1400, "", POLL_MILLION)).memory(128).exits(ABORTED),
        Attack::new(
            "out-of-bounds subscriptions",
            call("poll_oneoff", "(i32.const -8) (i32.const 0) (i32.const 9) (i32.const 0)"),
        )
        .exits(ABORTED),
        Attack::new("no subscription", call("poll_oneoff", "(i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0)"))
            .exits(INVAL),
        Attack::new("an unknown clock", call("clock_time_get", "(i32.const 99) (i64.const 0) (i32.const 0)"))
            .exits(ABORTED),
        Attack::new("a wait with the maximum deadline", guest(END_OF_TIME)),
        Attack::new("zero-length waits in a loop", guest(&forever(WAIT_FOR_NOTHING))),
        Attack::new(
            "reading the clock in a loop",
            guest(&forever("(drop (call $clock_time_get (i32.const 0) (i64.const 0) (i32.const 0)))")),
        ),
        Attack::new("output from out of bounds", write("(i32.const -4)", "(i32.const 1)")).exits(ABORTED),
        Attack::new("output of 4 GB", guest(FOUR_GIGABYTES)).exits(NOMEM),
        Attack::new("output of four billion iovecs", write("(i32.const 64)", "(i32.const -1)")).exits(NOMEM),
        Attack::new("random bytes for all addresses", call("random_get", "(i32.const 0) (i32.const -1)"))
            .exits(ABORTED),
        Attack::new("random bytes out of bounds", call("random_get", "(i32.const -8) (i32.const 64)")).exits(ABORTED),
        Attack::new("megabytes of random bytes in a loop", guest_with(1024, "", &forever(RANDOM_FLOOD))).memory(80),
        Attack::new("arguments out of bounds", call("args_get", "(i32.const -4) (i32.const -4)")).exits(ABORTED),
        Attack::new("the environment out of bounds", call("environ_get", "(i32.const -4) (i32.const -4)"))
            .exits(ABORTED),
        Attack::new("an unknown preopen", call("fd_prestat_get", "(i32.const 77) (i32.const 0)")).exits(BADF),
        Attack::new(
            "a preopen name with an oversized buffer",
            call("fd_prestat_dir_name", "(i32.const 3) (i32.const 0) (i32.const -1)"),
        )
        .exits(0),
        Attack::new("renumbering stdout", guest(RENUMBER)).exits(0),
        Attack::new("a write after closing everything", guest(CLOSE_ALL)).exits(BADF),
        Attack::new("a negative descriptor", call("fd_close", "(i32.const -1)")).exits(BADF),
        Attack::new("accepting on a non-socket", call("sock_accept", "(i32.const 1) (i32.const 0) (i32.const 0)"))
            .exits(NOT_A_SOCKET),
        Attack::new(
            "accepting on a non-socket in a loop, which could flood the agent's log",
            guest(&forever("(drop (call $sock_accept (i32.const 1) (i32.const 0) (i32.const 0)))")),
        ),
        Attack::new("the exit code 255", guest("(call $exit (i32.const 255))")).exits(255),
        Attack::new("the exit code 256", guest("(call $exit (i32.const 256))")).exits(256),
        Attack::new("the exit code -1", guest("(call $exit (i32.const -1))")).exits(-1),
        Attack::new("the lowest exit code", guest("(call $exit (i32.const 0x80000000))")).exits(-2_147_483_648),
    ]);
}

const POLL_MILLION: &str = "(local $at i32)
    (local.set $at (i32.const 65536))
    (loop $fill
        (i32.store offset=16 (local.get $at) (i32.const 1))
        (i64.store offset=24 (local.get $at) (i64.const 31536000000000000))
        (local.set $at (i32.add (local.get $at) (i32.const 48)))
        (br_if $fill (i32.lt_u (local.get $at) (i32.const 50397184))))
    (call $exit (call $poll_oneoff (i32.const 65536) (i32.const 50397184) (i32.const 1048576) (i32.const 0)))";
/// Waits until the largest representable time.
const END_OF_TIME: &str = "(i32.store (i32.const 48) (i32.const 1))
    (i64.store (i32.const 56) (i64.const -1))
    (i32.store16 (i32.const 72) (i32.const 1))
    (call $exit (call $poll_oneoff (i32.const 32) (i32.const 80) (i32.const 1) (i32.const 0)))";
const WAIT_FOR_NOTHING: &str = "(i32.store (i32.const 48) (i32.const 1))
    (drop (call $poll_oneoff (i32.const 32) (i32.const 80) (i32.const 1) (i32.const 0)))";
const FOUR_GIGABYTES: &str = "(i32.store (i32.const 20) (i32.const -1))
    (call $exit (call $fd_write (i32.const 1) (i32.const 16) (i32.const 1) (i32.const 24)))";
const RANDOM_FLOOD: &str = "(drop (call $random_get (i32.const 65536) (i32.const 33554432)))";
const RENUMBER: &str = "(call $must (call $open {mine} (i32.const 1)))
    (call $must (call $fd_renumber (i32.load (i32.const 0)) (i32.const 1)))
    (call $must (call $fd_renumber (i32.const 1) (i32.const 2)))
    (call $must (i32.ne (call $fd_renumber (i32.const 0) (i32.const 1000000)) (i32.const 8)))
    (call $exit (call $write (i32.const 2) {into the file}))";
const CLOSE_ALL: &str = "(local $fd i32)
    (loop $close
        (drop (call $fd_close (local.get $fd)))
        (local.set $fd (i32.add (local.get $fd) (i32.const 1)))
        (br_if $close (i32.lt_u (local.get $fd) (i32.const 100))))
    (call $exit (call $write (i32.const 1) {nobody hears}))";
