//! Attacks on host memory: a small guest makes the agent or the kernel hold large buffers on its behalf.

use husk_test_support::wat::{forever, guest, times};
use serde_json::json;

use crate::hostile::arena::assert_contained;
use crate::hostile::attack::Attack;
use crate::hostile::sockets::intruder;

/// Exit code of a guest that saw its connection closed for lack of memory.
const EXIT_PEER_CLOSED: i64 = 99;

// spec: RES-04
#[test]
fn host_buffers_count_against_the_guests_limit() {
    // 192 KiB leaves 64 KiB for host buffers after the guest's two Wasm pages.
    let small = |attack: Attack| {
        attack.with(|spec| spec["containers"][0]["resources"] = json!({"limits": {"memory": "192Ki"}}))
    };
    let lines = forever(&format!("(call $say {{{}\n}})", "x".repeat(999)));
    let listing = |files| guest(&format!("{} {LIST}", times(files, MAKE_FILE)));
    assert_contained([
        intruder("buffers of unread connections", "hoard-buffers").memory(8).exits(EXIT_PEER_CLOSED),
        intruder("a few unread connections", "deaf").memory(8).writes("full"),
        intruder("buffers of sockets", "hoard-sockets").memory(8).oom_killed(),
        intruder("listen backlogs", "hoard-listeners").memory(512).oom_killed(),
        intruder("a 1 MiB write to a stream", "too-much")
            .exits_with_message(134, |message| message.contains("check-write")),
        intruder("a write without a permit", "unasked")
            .exits_with_message(134, |message| message.contains("check-write")),
        intruder("listings that are never closed", "hoard-listings").memory(8).oom_killed(),
        intruder("listings that are closed", "list").memory(8).exits(0),
        small(Attack::new("listing a large directory", listing(2000))).oom_killed(),
        small(Attack::new("listing a small directory", listing(20))).exits(0),
        small(Attack::new("a log that is bigger than the limit", guest(&lines))).oom_killed(),
    ]);
}

const MAKE_FILE: &str = "(call $must (call $open (i32.const 2048) (i32.const 8) (i32.const 1)))
    (call $must (call $fd_close (i32.load (i32.const 0))))";
const LIST: &str =
    "(call $must (call $fd_readdir (i32.const 3) (i32.const 65536) (i32.const 4096) (i64.const 0) (i32.const 24)))";
