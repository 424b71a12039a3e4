//! Attacks through a guest's output: its log and its termination message.

use husk_test_support::wat::{forever, guest, guest_with, times};

use crate::hostile::arena::assert_contained;
use crate::hostile::attack::Attack;

/// Maximum length of a termination message.
const MAX_MESSAGE_LEN: usize = 4096;

// spec: RES-06
#[test]
fn guest_output_is_limited() {
    let fill = |byte: u8| format!("(memory.fill (i32.const 65536) (i32.const {byte}) (i32.const 1048576))");
    let flood = |stream: u8| format!("(drop (call $write (i32.const {stream}) (i32.const 65536) (i32.const 1048576)))");
    let say_done = "(call $say {\ndone\n}) (call $sleep)";
    assert_contained([
        Attack::new(
            "100 MB without a line feed",
            guest_with(20, "", &format!("{} {} {say_done}", fill(b'x'), times(100, &flood(1)))),
        )
        .writes("done"),
        Attack::new("endless line feeds", guest_with(20, "", &format!("{} {}", fill(b'\n'), forever(&flood(1))))),
        Attack::new(
            "endless output on both streams",
            guest_with(20, "", &format!("{} {}", fill(b'x'), forever(&[flood(1), flood(2)].concat()))),
        ),
        Attack::new("endless one-byte writes", guest(&forever("(call $say {x})"))),
        Attack::new("invalid UTF-8", guest_with(20, "", &format!("{} {} {say_done}", fill(0xff), flood(2))))
            .writes("done"),
        Attack::new(
            "terminal escape sequences",
            guest("(call $say {\u{1b}[2J\u{1b}]0;mine\u{7}\u{1b}c\r\0done\n}) (call $sleep)"),
        )
        .writes("done"),
        Attack::new("random bytes", guest_with(20, "", &forever(NOISE))),
        Attack::new("a 10 MB termination message", guest_with(20, "", &huge_termination_message()))
            .exits_with_message(7, |message| message.len() <= MAX_MESSAGE_LEN && message.ends_with('x')),
        Attack::new("a termination log that is a symlink", guest(BY_LINK))
            .exits_with_message(7, |message| message.is_empty()),
        Attack::new("a termination log whose directory is renamed", guest(RENAMES_DEV)).exits(EBUSY),
        Attack::new("a termination log that is a directory", guest(DIRECTORY))
            .exits_with_message(7, |message| message.is_empty()),
        Attack::new("a non-UTF-8 termination message", guest(INVALID_UTF8))
            .exits_with_message(7, |message| message.contains('\u{fffd}')),
    ]);
}

const NOISE: &str = "(drop (call $random_get (i32.const 65536) (i32.const 65536)))
    (drop (call $write (i32.const 1) (i32.const 65536) (i32.const 65536)))";
const BY_LINK: &str = "(call $must (call $path_unlink_file (i32.const 3) {dev/termination-log}))
    (call $must (call $path_symlink {../../../../../../../../../../etc/passwd} (i32.const 3) {dev/termination-log}))
    (call $exit (i32.const 7))";
const EBUSY: i64 = 10;
const RENAMES_DEV: &str = "(call $exit (call $path_rename (i32.const 3) {dev} (i32.const 3) {gone}))";
const DIRECTORY: &str = "(call $must (call $path_unlink_file (i32.const 3) {dev/termination-log}))
    (call $must (call $path_create_directory (i32.const 3) {dev/termination-log}))
    (call $exit (i32.const 7))";
const INVALID_UTF8: &str = "(call $must (call $open {dev/termination-log} (i32.const 0)))
    (i32.store (i32.const 64) (i32.const 0xfefdfcff))
    (call $must (call $write (i32.load (i32.const 0)) (i32.const 64) (i32.const 4)))
    (call $exit (i32.const 7))";

fn huge_termination_message() -> String {
    let piece = "(call $must (call $write (i32.load (i32.const 0)) (i32.const 65536) (i32.const 1048576)))";
    format!(
        "(memory.fill (i32.const 65536) (i32.const 120) (i32.const 1048576))
         (call $must (call $open {{dev/termination-log}} (i32.const 0))) {} (call $exit (i32.const 7))",
        piece.repeat(10)
    )
}
