//! `husk run --profile`.

use std::collections::BTreeMap;
use std::fs;

use husk_test_support::husk::{BAD_INPUT, FAILED, TIMED_OUT, run, start};
use serde_json::Value;

use super::{Project, job, module, pod};

/// `work` executes 9 times as many instructions in `meter::hot` as in `cold`.
const WORK: &str = r#"
    (func $count (param $n i32) (loop (br_if 0 (local.tee $n (i32.sub (local.get $n) (i32.const 1))))))
    (func $hot (@name "_ZN5meter3hot17h0123456789abcdefE") (call $count (i32.const 90000000)))
    (func $cold (call $count (i32.const 10000000)))
    (func $work (call $hot) (call $cold))"#;
/// Prints the module's text again.
const PRINT: &str = "(drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))";

const HOT: &str = "start;work;meter::hot;count";
const COLD: &str = "start;work;cold;count";

fn flag(project: &Project) -> String {
    format!("--profile={}", project.path("profile.json").display())
}

/// Returns the stacks of each container, with their functions joined by semicolons.
fn stacks(project: &Project) -> BTreeMap<String, Vec<String>> {
    let file: Value = serde_json::from_slice(&fs::read(project.path("profile.json")).expect("a file")).expect("JSON");
    let list = |value: &Value| value.as_array().expect("a list").clone();
    let text = |value: &Value| value.as_str().expect("text").to_owned();
    let function = |index: &Value| text(&file["shared"]["frames"][index.as_u64().expect("an index") as usize]["name"]);

    let mut stacks = BTreeMap::new();
    for profile in list(&file["profiles"]) {
        let weights: Vec<u64> = list(&profile["weights"]).iter().filter_map(Value::as_u64).collect();
        let samples = list(&profile["samples"]);
        assert_eq!((weights.len(), profile["endValue"].as_u64()), (samples.len(), Some(weights.iter().sum())));

        let joined = samples.iter().map(|stack| list(stack).iter().map(function).collect::<Vec<_>>().join(";"));
        stacks.insert(text(&profile["name"]), joined.collect());
    }
    stacks
}

#[test]
fn each_container_has_a_profile_even_after_a_trap() {
    let project = Project::new();
    project.write("a.wasm", module("", "(call $work) unreachable", WORK));
    project.write("b.wasm", module("", "(call $hot)", WORK));

    let ended = run(&project.manifest(&[pod("a", "./a.wasm"), pod("b", "./b.wasm")]), &[&flag(&project)]);
    assert_eq!(ended.code, Some(FAILED), "{}", ended.stderr);

    let mut stacks = stacks(&project);
    stacks.values_mut().for_each(|stacks| stacks.sort());
    assert_eq!(stacks.keys().collect::<Vec<_>>(), ["default/a/a", "default/b/b"]);
    assert_eq!(stacks["default/a/a"], [COLD, HOT]);
    assert_eq!(stacks["default/b/b"], ["start;meter::hot;count"]);
}

#[test]
fn interrupted_run_writes_its_profile() {
    let project = Project::new();
    project.write("app.wasm", module("round\n", &format!("(loop (call $work) {PRINT} (br 0))"), WORK));

    let mut run = start(&project.manifest(&[pod("app", "./app.wasm")]), &[&flag(&project)]);
    run.wait_for_log("app", "round");
    run.wait_for_log("app", "round");
    run.interrupt();
    run.finish();
    assert!(stacks(&project)["default/app/app"].contains(&HOT.to_owned()));
}

#[test]
fn timed_out_run_writes_its_profile() {
    let project = Project::new();
    project.write("app.wasm", module("", "(loop (call $work) (br 0))", WORK));

    let ended = run(&project.manifest(&[pod("app", "./app.wasm")]), &[&flag(&project), "--timeout=1s"]);
    assert_eq!(ended.code, Some(TIMED_OUT));
    // On a busy machine, the container may not have run yet.
    assert!(stacks(&project).values().flatten().all(|stack| stack.starts_with("start")));
}

#[test]
fn unwritable_profile_is_refused_before_the_run() {
    let project = Project::new();
    project.write("app.wasm", job("ran"));
    let manifest = project.manifest(&[pod("app", "./app.wasm")]);

    for path in [project.path("missing/profile.json"), project.path("")] {
        let ended = run(&manifest, &[&format!("--profile={}", path.display())]);
        assert!(ended.code == Some(BAD_INPUT) && ended.stderr.contains("cannot write the profile"), "{}", ended.stderr);
        assert!(ended.seen.is_empty());
    }
}
