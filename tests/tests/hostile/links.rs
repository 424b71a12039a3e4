//! Attacks through paths and links that try to escape a guest's directories.

use husk_test_support::wat::{guest, times};

use crate::hostile::arena::assert_contained;
use crate::hostile::attack::{Attack, with_data_as_root};

/// WASI error numbers.
const BUSY: i64 = 10;
const EXIST: i64 = 20;
const INVAL: i64 = 28;
const ISDIR: i64 = 31;
const LOOP: i64 = 32;
const NAME_TOO_LONG: i64 = 37;
const NOENT: i64 = 44;
const NOT_DIR: i64 = 54;
const PERM: i64 = 63;

/// Relative path from a volume to the agent's directory.
const TO_AGENT: &str = "../../../../..";

#[test]
fn guests_cannot_escape_their_directories() {
    let opens = |path: &str| guest(&format!("(call $exit (call $open {{{path}}} (i32.const 0)))"));
    let creates = |path: &str| guest(&format!("(call $exit (call $open {{{path}}} (i32.const 1)))"));
    let follows = |target: &str, path: &str| {
        guest(&format!(
            "(call $must (call $path_symlink {{{target}}} (i32.const 3) {{link}}))
             (call $exit (call $open {{{path}}} (i32.const 0)))"
        ))
    };
    let longest = "n".repeat(256);
    let names = [
        Attack::new("up to the host's root", opens("../../../../../../../../../../etc/passwd")).exits(PERM),
        Attack::new("up through a directory", opens("a/../../../../../etc/passwd")).exits(NOENT),
        Attack::new("a path from the host's root", opens("/etc/passwd")).exits(PERM),
        Attack::new("the agent's socket", opens(&format!("{TO_AGENT}/husk.sock"))).exits(PERM),
        Attack::new("the agent's state", opens(&format!("{TO_AGENT}/data/state.redb"))).exits(PERM),
        Attack::new("a file beside the agent's", creates(&format!("{TO_AGENT}/mine"))).exits(PERM),
        Attack::new("the memory of its process", opens("proc/self/mem")).exits(NOENT),
        Attack::new("devices", opens("dev/mem")).exits(NOENT),
        Attack::new("writing to a directory", creates(".")).exits(ISDIR),
        Attack::new("a file as a directory", guest(FILE_AS_DIRECTORY)).exits(NOT_DIR),
        Attack::new("a name of 256 bytes", creates(&longest)).exits(NAME_TOO_LONG),
        Attack::new("a name with a NUL byte", creates("a\0b")).exits(INVAL),
        Attack::new("a name that is not UTF-8", guest(INVALID_UTF8)).exits(0),
        Attack::new("an empty path", creates("")).exits(NOENT),
    ];
    let links = [
        // A symlink is resolved in the container, whose root is its own parent.
        Attack::new("a link to the host's root", follows("/", "link/etc/passwd")).exits(NOENT),
        Attack::new("a link upwards", follows("../../../../../../../../etc", "link/passwd")).exits(NOENT),
        Attack::new("a link to an escaping path", follows("a/../../../../../../../../../etc", "link/passwd"))
            .exits(NOENT),
        Attack::new("a chain of links", guest(CHAIN)).exits(NOENT),
        Attack::new("a symlink loop", guest(SYMLINK_LOOP)).exits(LOOP),
        Attack::new("creation through a dangling link", guest(DANGLING)).exits(0),
        Attack::new("a hard link to an outside file", guest(LINK_IN)).exits(PERM),
        Attack::new("a hard link created outside", guest(LINK_OUT)).exits(PERM),
        Attack::new("a rename to outside", guest(RENAME_OUT)).exits(PERM),
        Attack::new("a rename from outside", guest(RENAME_IN)).exits(PERM),
        Attack::new(
            "a directory created outside",
            guest("(call $exit (call $path_create_directory (i32.const 3) {../mine}))"),
        )
        .exits(PERM),
        Attack::new("a directory moved into itself", guest(INTO_ITSELF)).exits(INVAL),
        Attack::new("a rename over the volume itself", guest(OVER_VOLUME)).exits(PERM),
        Attack::new(
            "a removal outside",
            guest("(call $exit (call $path_unlink_file (i32.const 3) {../../../../../husk.sock}))"),
        )
        .exits(PERM),
        Attack::new("the volume itself removed", guest("(call $exit (call $path_remove_directory (i32.const 3) {.}))"))
            .exits(BUSY),
        Attack::new("a link over an existing file", guest(TWICE)).exits(EXIST),
        Attack::new("a directory-symlink swap during open", guest(OPENS)).beside(guest(&swaps())).exits(0),
    ];
    assert_contained(names.into_iter().chain(links).map(|attack| attack.with(with_data_as_root)));
}

const FILE_AS_DIRECTORY: &str = "(call $must (call $open {file} (i32.const 1)))
    (call $exit (call $open {file} (i32.const 2)))";
const INVALID_UTF8: &str = "(i32.store (i32.const 64) (i32.const 0xc3ff80))
    (call $exit (call $open (i32.const 64) (i32.const 3) (i32.const 1)))";
const CHAIN: &str = "(call $must (call $path_create_directory (i32.const 3) {a}))
    (call $must (call $path_symlink {..} (i32.const 3) {a/up}))
    (call $must (call $path_symlink {a/up/..} (i32.const 3) {higher}))
    (call $must (call $path_symlink {higher/../../../..} (i32.const 3) {top}))
    (call $exit (call $open {top/etc/passwd} (i32.const 0)))";
const SYMLINK_LOOP: &str = "(call $must (call $path_symlink {b} (i32.const 3) {a}))
    (call $must (call $path_symlink {a} (i32.const 3) {b}))
    (call $exit (call $open {a} (i32.const 0)))";
const DANGLING: &str = "(call $must (call $path_symlink {../../../mine} (i32.const 3) {link}))
    (call $must (call $open {link} (i32.const 1)))
    (call $exit (call $open {mine} (i32.const 0)))";
const LINK_IN: &str = "(call $exit (call $path_link
    (i32.const 3) (i32.const 0) {../../../../../log} (i32.const 3) {mine}))";
const LINK_OUT: &str = "(call $must (call $open {file} (i32.const 1)))
    (call $exit (call $path_link (i32.const 3) (i32.const 0) {file} (i32.const 3) {../../file}))";
const RENAME_OUT: &str = "(call $must (call $open {file} (i32.const 1)))
    (call $exit (call $path_rename (i32.const 3) {file} (i32.const 3) {../../file}))";
const RENAME_IN: &str =
    "(call $exit (call $path_rename (i32.const 3) {../../../../../husk.sock} (i32.const 3) {mine}))";
const INTO_ITSELF: &str = "(call $must (call $path_create_directory (i32.const 3) {a}))
    (call $exit (call $path_rename (i32.const 3) {a} (i32.const 3) {a/b}))";
const OVER_VOLUME: &str = "(call $must (call $path_create_directory (i32.const 3) {a}))
    (call $exit (call $path_rename (i32.const 3) {a} (i32.const 3) {../data}))";
const TWICE: &str = "(call $must (call $open {file} (i32.const 1)))
    (call $exit (call $path_symlink {elsewhere} (i32.const 3) {file}))";

/// Repeatedly opens a path whose first component alternates between a directory and an escaping symlink. Exits after
/// 300 successful opens.
const OPENS: &str = "(loop $again
    (if (i32.eqz (call $open {way/passwd} (i32.const 0))) (then
        (call $must (call $read (i32.load (i32.const 0))))
        ;; What is outside is not empty.
        (if (i32.load (i32.const 24)) (then (call $exit (i32.const 66))))
        (call $must (call $fd_close (i32.load (i32.const 0))))
        (call $next)))
    (br_if $again (i32.lt_u (global.get $n) (i32.const 300))))";

/// Returns code that swaps the directory and the symlink, at least a thousand times per time slice of the other guest.
fn swaps() -> String {
    let rename = |from: &str, to: &str| {
        format!("(call $must (call $path_rename (i32.const 3) {{{from}}} (i32.const 3) {{{to}}}))")
    };
    let round = [rename("way", "inside"), rename("outside", "way"), rename("way", "outside"), rename("inside", "way")];
    format!(
        "(call $must (call $path_create_directory (i32.const 3) {{way}}))
         (call $must (call $open {{way/passwd}} (i32.const 1)))
         (call $must (call $path_symlink {{../../../../../../../../../../../etc}} (i32.const 3) {{outside}}))
         {}",
        times(u32::MAX, &round.concat())
    )
}
