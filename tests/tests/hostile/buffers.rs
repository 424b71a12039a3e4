//! Attacks on memory that is the host's: a small guest has the agent or the kernel keep much for it.

use serde_json::json;

use crate::arena::withstand;
use crate::attack::Attack;
use crate::sockets::intruder;
use crate::wat::{forever, guest, times};

/// The guest has lived to see that a connection was closed, for which there was no room.
const HUNG_UP: i64 = 99;

// spec: RES-04
#[test]
fn what_the_host_keeps_for_a_guest_counts_as_its_own() {
    // Two pages are the guest's own.
    let small = |attack: Attack| {
        attack.with(|spec| spec["containers"][0]["resources"] = json!({"limits": {"memory": "192Ki"}}))
    };
    let lines = forever(&format!("(call $say {{{}\n}})", "x".repeat(999)));
    let folder = |files| guest(&format!("{} {LIST}", times(files, MAKE_FILE)));
    withstand([
        intruder("buffers of connections that nobody reads from", "hoard-buffers").memory(8).exits(HUNG_UP),
        intruder("a few of them", "deaf").memory(8).writes("full"),
        intruder("buffers of sockets", "hoard-sockets").memory(8).oom_killed(),
        intruder("room for calls to wait in", "hoard-listeners").memory(512).oom_killed(),
        intruder("a megabyte for a stream to keep", "too-much").says(134, |message| message.contains("check-write")),
        intruder("output that nobody has permitted", "unasked").says(134, |message| message.contains("check-write")),
        intruder("listings that are never closed", "hoard-listings").memory(8).oom_killed(),
        intruder("listings that are closed", "list").memory(8).exits(0),
        small(Attack::new("the listing of a big folder", folder(2000))).oom_killed(),
        small(Attack::new("that of a small one", folder(20))).exits(0),
        small(Attack::new("a log that is bigger than the limit", guest(&lines))).oom_killed(),
    ]);
}

const MAKE_FILE: &str = "(call $must (call $open (i32.const 2048) (i32.const 8) (i32.const 1)))
    (call $must (call $fd_close (i32.load (i32.const 0))))";
const LIST: &str =
    "(call $must (call $fd_readdir (i32.const 3) (i32.const 65536) (i32.const 4096) (i64.const 0) (i32.const 24)))";
