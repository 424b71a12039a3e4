//! Attacks on the disk and on file descriptors: excessive file counts, file sizes and directory depths.

use husk_test_support::husk::share_code_cache;
use husk_test_support::wat::{forever, guest, guest_with, times};
use husk_test_support::world::World;
use serde_json::Value;

use crate::hostile::arena::{Arena, assert_contained};
use crate::hostile::attack::{Attack, with_data_as_root};

/// WASI error numbers.
const INVAL: i64 = 28;
const NOTSUP: i64 = 58;
/// Exit code of a guest that is aborted for violating a rule, such as the descriptor limit.
const ABORTED: i64 = 134;

// spec: RES-06
#[test]
fn file_system_abuse_harms_only_the_guest() {
    let opened = "(call $must (call $open {file} (i32.const 1)))";
    let file = |name: &str, arguments: &str| {
        guest(&format!("{opened} (call $exit (call ${name} (i32.load (i32.const 0)) {arguments}))"))
    };
    let attacks = [
        Attack::new("files that are opened and never closed", guest(&forever(opened))).exits(ABORTED),
        Attack::new(
            "directories that are opened and never closed",
            guest(&forever("(call $must (call $open {.} (i32.const 2)))")),
        )
        .exits(ABORTED),
        Attack::new("a sparse 1 TB file", file("fd_filestat_set_size", "(i64.const 0x10000000000)")).exits(0),
        Attack::new("a file of size u64::MAX", file("fd_filestat_set_size", "(i64.const -1)")).exits(INVAL),
        Attack::new("allocating 1 TB at once", file("fd_allocate", "(i64.const 0) (i64.const 0x10000000000)"))
            .exits(NOTSUP),
        Attack::new("a write at the maximum offset", guest(AT_THE_END)).exits(0),
        Attack::new("a seek to a negative offset", file("fd_seek", "(i64.const -9) (i32.const 0) (i32.const 24)"))
            .exits(INVAL),
        Attack::new("5,000 small files", guest(&times(5000, ONE_FILE))).exits(0),
        Attack::new("1,000 nested directories", guest(&times(1000, DEEPER))).exits(0),
        Attack::new("listing a changing directory", guest(&forever(READ_WHILE_CHANGED))),
        Attack::new("1,000 symlinks", guest(&times(1000, ONE_LINK))).exits(0),
        Attack::new("creating and removing a file in a loop", guest(&forever(MAKE_AND_REMOVE))),
        Attack::new("truncating and filling a file in a loop", guest_with(20, "", &cut_and_fill())),
        Attack::new("8 MB in a 1 MB volume", guest_with(20, "", &fills(8))).with(with_limited_volume).evicted("data"),
    ];
    let with_volume = |attack: Attack| match attack.expected_outcome {
        crate::hostile::attack::Outcome::Evicted(_) => attack,
        _ => attack.with(with_data_as_root),
    };
    assert_contained(attacks.into_iter().map(with_volume));
}

// spec: RES-06
#[test]
fn descriptor_exhaustion_spares_the_agent() {
    let mut world = World::without_agent(&[]);
    share_code_cache(&world.data);
    world.wrapper = &["prlimit", "--nofile=1024:1024"];
    world.start();
    let opens = || guest(&forever("(call $must (call $open {file} (i32.const 1)))"));
    let together =
        (0..4).fold(Attack::new("five guests exhausting descriptors", opens()), |all, _| all.beside(opens()));
    let holder =
        guest(&format!("{} {}", times(300, "(call $must (call $open {file} (i32.const 1)))"), "(call $sleep)"));
    let beside_holder = Attack::new("exhaustion beside another holder", opens()).beside(holder);
    let moderate = guest(&times(50, "(call $must (call $open {file} (i32.const 1)))"));
    Arena::with_world(world).run_all(
        [
            together.exits(ABORTED),
            beside_holder.exits(ABORTED),
            Attack::new("a guest that opens few", moderate).exits(0),
        ]
        .map(|attack| attack.with(with_data_as_root)),
    );
}

/// Adds a volume with a size limit of 1 MiB.
fn with_limited_volume(spec: &mut Value) {
    with_data_as_root(spec);
    spec["volumes"][0]["emptyDir"]["sizeLimit"] = "1Mi".into();
}

/// Writes at the maximum offset. Some file systems allow a sparse file of that size.
const AT_THE_END: &str = "(call $must (call $open {file} (i32.const 1)))
    (drop (call $fd_pwrite (i32.load (i32.const 0)) (i32.const 16) (i32.const 1) (i64.const 0x7ffffffffffffffe) (i32.const 24)))";
const ONE_FILE: &str = "(call $must (call $open (i32.const 2048) (i32.const 8) (i32.const 1)))
    (call $must (call $fd_close (i32.load (i32.const 0))))";
const ONE_LINK: &str = "(i32.store8 (i32.const 2047) (i32.const 108))
    (call $must (call $path_symlink (i32.const 2048) (i32.const 8) (i32.const 3) (i32.const 2047) (i32.const 9)))";
/// Creates and enters one more directory level, until the depth exceeds what a path can name.
const DEEPER: &str = "(call $must (call $path_create_directory
        (select (i32.load (i32.const 8)) (i32.const 3) (i32.load (i32.const 8))) {a-name-that-is-long-enough-to-be-too-long-soon}))
    (call $must (call $path_open
        (select (i32.load (i32.const 8)) (i32.const 3) (i32.load (i32.const 8))) (i32.const 0)
        {a-name-that-is-long-enough-to-be-too-long-soon}
        (i32.const 2) (i64.const 2) (i64.const 2) (i32.const 0) (i32.const 0)))
    (if (i32.load (i32.const 8)) (then (call $must (call $fd_close (i32.load (i32.const 8))))))
    (i32.store (i32.const 8) (i32.load (i32.const 0)))";
const READ_WHILE_CHANGED: &str = "(call $next)
    (global.set $n (i32.rem_u (global.get $n) (i32.const 500)))
    (drop (call $path_unlink_file (i32.const 3) (i32.const 2048) (i32.const 8)))
    (call $must (call $fd_readdir (i32.const 3) (i32.const 65536) (i32.const 4096) (i64.const 0) (i32.const 24)))
    (call $next)
    (call $must (call $open (i32.const 2048) (i32.const 8) (i32.const 1)))
    (call $must (call $fd_close (i32.load (i32.const 0))))
    (call $must (call $fd_readdir (i32.const 3) (i32.const 65536) (i32.const 16) (i64.const 7) (i32.const 24)))";
const MAKE_AND_REMOVE: &str = "(call $must (call $open {file} (i32.const 1)))
    (call $must (call $write (i32.load (i32.const 0)) {some text}))
    (call $must (call $path_unlink_file (i32.const 3) {file}))
    (call $must (call $fd_close (i32.load (i32.const 0))))";
/// Writes 1 MiB of memory to the file whose descriptor is stored at address 0.
const MEGABYTE: &str = "(call $must (call $write (i32.load (i32.const 0)) (i32.const 65536) (i32.const 1048576)))";

fn cut_and_fill() -> String {
    let cut = "(call $must (call $fd_filestat_set_size (i32.load (i32.const 0)) (i64.const 0)))";
    format!("(call $must (call $open {{file}} (i32.const 1))) {}", forever(&format!("{MEGABYTE} {cut}")))
}

fn fills(mib: usize) -> String {
    format!("(call $must (call $open {{file}} (i32.const 1))) {} (call $sleep)", MEGABYTE.repeat(mib))
}
