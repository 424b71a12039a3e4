//! The guest in Go.

use crate::languages::example::{Example, assert_exit};

const MODULE: &str = "go/logtop.wasm";
const MEMORY: &str = "16Mi";

#[test]
fn manifest_prints_the_report() {
    let Some(go) = Example::find(MODULE) else { return };
    let ended = go.run_manifest();
    assert_eq!(ended.log("logtop"), ["3 distinct lines, wrote top.txt"]);
    assert_eq!(ended.log("print"), ["3 pressure low", "2 valve opened"]);
}

#[test]
fn relative_paths_reach_the_volume() {
    let Some(go) = Example::find(MODULE) else { return };
    go.write("log", "b\na\nb\n");
    assert_exit(&go.run(&["../job/log", "top"], MEMORY), 0, "Completed");
    assert_eq!(go.read("top"), "2 b\n1 a\n");
}

#[test]
fn exit_codes_are_kept() {
    let Some(go) = Example::find(MODULE) else { return };
    assert_exit(&go.run(&[], MEMORY), 2, "Error");
    let ended = go.run(&["missing", "top"], MEMORY);
    assert_exit(&ended, 3, "Error");
    assert_eq!(ended.log("app"), ["logtop: open missing: No such file or directory"]);
}

#[test]
fn growth_beyond_the_limit_is_oom_killed() {
    let Some(go) = Example::find(MODULE) else { return };
    go.write("log", &(0..2000).map(|number| format!("{number:10000}\n")).collect::<String>());
    assert_exit(&go.run(&["log", "top"], MEMORY), 137, "OOMKilled");
    assert_exit(&go.run(&["log", "top"], "64Mi"), 0, "Completed");
}

#[test]
fn deletion_interrupts_a_sleep() {
    let Some(go) = Example::find(MODULE) else { return };
    go.write("log", "a\n");
    assert_exit(&go.stop_after("1 distinct lines, wrote top", &["-every", "1h", "log", "top"], MEMORY), 143, "Error");
}
