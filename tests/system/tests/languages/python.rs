//! The guest in Python.

use crate::languages::example::{Example, assert_exit};

const MODULE: &str = "python/summarize.wasm";
const MEMORY: &str = "32Mi";

#[test]
fn manifest_prints_the_summary() {
    let Some(python) = Example::find(MODULE) else { return };
    let ended = python.run_manifest();
    assert_eq!(ended.log("summarize"), ["2 sensors, wrote summary.json"]);
    let summary: serde_json::Value = serde_json::from_str(&ended.log("print").concat()).expect("JSON");
    assert_eq!(summary["boiler"], serde_json::json!({"count": 3, "min": 61.5, "median": 64.0, "max": 70.0}));
}

#[test]
fn relative_paths_reach_the_volume() {
    let Some(python) = Example::find(MODULE) else { return };
    python.write("in.csv", "a,1\n");
    assert_exit(&python.run(&["../job/in.csv", "out.json"], MEMORY), 0, "Completed");
    assert_eq!(python.read("out.json"), "{\"a\": {\"count\": 1, \"max\": 1.0, \"median\": 1.0, \"min\": 1.0}}\n");
}

#[test]
fn exit_codes_are_kept() {
    let Some(python) = Example::find(MODULE) else { return };
    assert_exit(&python.run(&["--help"], MEMORY), 0, "Completed");
    assert_exit(&python.run(&[], MEMORY), 2, "Error");
    python.write("in.csv", "a,warm\n");
    let ended = python.run(&["in.csv", "out.json"], MEMORY);
    assert_exit(&ended, 3, "Error");
    assert_eq!(ended.log("app"), ["summarize: could not convert string to float: 'warm'"]);
}

#[test]
fn growth_beyond_the_limit_is_oom_killed() {
    let Some(python) = Example::find(MODULE) else { return };
    python.write("in.csv", &(0..2000).map(|number| format!("{number:20000},1\n")).collect::<String>());
    assert_exit(&python.run(&["in.csv", "out.json"], MEMORY), 137, "OOMKilled");
}

#[test]
fn deletion_interrupts_a_sleep() {
    let Some(python) = Example::find(MODULE) else { return };
    python.write("in.csv", "a,1\n");
    let ended = python.stop_after("1 sensors, wrote out", &["--every", "3600", "in.csv", "out"], MEMORY);
    assert_exit(&ended, 143, "Error");
}
