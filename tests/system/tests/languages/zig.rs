//! The guest in Zig.

use crate::languages::example::{Example, assert_exit};

const MODULE: &str = "zig/count.wasm";
const MEMORY: &str = "1Mi";

#[test]
fn manifest_counts_two_runs() {
    let Some(zig) = Example::find(MODULE) else { return };
    let ended = zig.run_manifest();
    assert_eq!([ended.log("first"), ended.log("second")], [["1"], ["2"]]);
}

#[test]
fn relative_and_absolute_paths_reach_the_volume() {
    let Some(zig) = Example::find(MODULE) else { return };
    for (path, count) in [("runs", "1\n"), ("/data/job/runs", "2\n"), ("../job/runs", "3\n")] {
        assert_exit(&zig.run(&[path], MEMORY), 0, "Completed");
        assert_eq!(zig.read("runs"), count);
    }
}

#[test]
fn exit_codes_are_kept() {
    let Some(zig) = Example::find(MODULE) else { return };
    zig.write("runs", "many");
    assert_exit(&zig.run(&["runs"], MEMORY), 3, "Error");
}

#[test]
fn too_low_a_limit_is_oom_killed() {
    let Some(zig) = Example::find(MODULE) else { return };
    assert_exit(&zig.run(&["runs"], "64Ki"), 137, "OOMKilled");
    assert!(!zig.file("runs").exists());
}
