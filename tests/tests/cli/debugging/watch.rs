//! `husk run --watch`.

use std::fs;

use husk_test_support::husk::{BAD_INPUT, Run, SUCCEEDED, TIMED_OUT, output, run, start};
use serde_json::json;

use super::{Project, job, pod, service};

fn wait_for_note(run: &mut Run, part: &str) {
    run.wait_for(|object| object["type"] == "note" && object["text"].as_str().is_some_and(|text| text.contains(part)));
}

#[test]
fn only_the_pod_of_a_changed_module_restarts() {
    let project = Project::new();
    project.write("a.wasm", service("a1"));
    project.write("b.wasm", service("b1"));
    let mut run = start(&project.manifest(&[pod("a", "./a.wasm"), pod("b", "./b.wasm")]), &["--watch"]);
    run.wait_until(|seen| ["a1", "b1"].iter().all(|line| seen.iter().any(|object| object["text"] == *line)));

    // The same content is not a change.
    project.write("b.wasm", service("b1"));
    fs::rename(project.write("new", service("a2")), project.path("a.wasm")).expect("renamed");
    wait_for_note(&mut run, "./a.wasm changed: restarting default/a");
    run.wait_for_log("a", "a2");

    fs::remove_file(project.path("a.wasm")).expect("removed");
    wait_for_note(&mut run, "default/a is not restarted");
    let third = service("a3");
    project.write("a.wasm", &third[..third.len() / 2]);
    wait_for_note(&mut run, "a.wasm");
    project.write("a.wasm", third);
    run.wait_for_log("a", "a3");

    run.interrupt();
    let ended = run.finish();
    assert_eq!((ended.log("a"), ended.log("b")), (vec!["a1", "a2", "a3"], vec!["b1"]));
    let stops = |name| ended.reasons(name).iter().filter(|reason| **reason == "Killing").count();
    assert_eq!((stops("a"), stops("b")), (3, 1));
}

#[test]
fn manifest_edits_add_restart_and_remove_pods() {
    let project = Project::new();
    project.write("done.wasm", job("done"));
    project.write("app.wasm", service("up"));
    let mut run = start(&project.write("pod.yaml", "kind: ["), &["--watch"]);
    wait_for_note(&mut run, "the manifests are not loaded");

    let mut done = pod("done", "./done.wasm");
    project.manifest(&[done.clone()]);
    run.wait_for(|object| object["type"] == "gone");

    // The pod has completed.
    done["spec"]["containers"][0]["args"] = json!(["again"]);
    project.manifest(&[done.clone()]);
    run.wait_for_log("done", "done");

    project.manifest(&[pod("app", "./app.wasm"), done.clone()]);
    run.wait_for_log("app", "up");

    project.write("pod.yaml", "apiVersion: v1\nkind: Pod\nspek: {}");
    wait_for_note(&mut run, "pod.yaml:3: error");
    project.manifest(&[done]);
    wait_for_note(&mut run, "default/app is no longer in the manifests");
    run.wait_for(|object| object["type"] == "gone" && object["pod"] == "app");

    run.interrupt();
    let ended = run.finish();
    assert_eq!((ended.log("done"), ended.log("app")), (vec!["done", "done"], vec!["up"]));
    assert_eq!(ended.code, Some(SUCCEEDED));
}

#[test]
fn changed_config_map_restarts_the_pods_that_use_it() {
    let project = Project::new();
    project.write("reader.wasm", job("reader"));
    project.write("other.wasm", job("other"));
    let mut reader = pod("reader", "./reader.wasm");
    reader["spec"]["containers"][0]["envFrom"] = json!([{"configMapRef": {"name": "settings"}}]);
    let mut other = pod("other", "./other.wasm");
    other["metadata"] = json!({"generateName": "other-"});
    let manifest = |value: &str| {
        let settings =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}, "data": {"A": value}});
        project.manifest(&[settings, other.clone(), reader.clone()])
    };

    let mut run = start(&manifest("1"), &["--watch"]);
    run.wait_until(|seen| seen.iter().filter(|object| object["type"] == "gone").count() == 2);
    manifest("2");
    wait_for_note(&mut run, "a ConfigMap or Secret changed: restarting default/reader");
    run.wait_for_log("reader", "reader");

    run.interrupt();
    assert_eq!(run.finish().log("other"), ["other"]);
}

#[test]
fn interrupt_during_a_restart_cancels_the_next_version() {
    let project = Project::new();
    project.write("app.wasm", service("first"));
    let mut slow = pod("app", "./app.wasm");
    slow["spec"]["terminationGracePeriodSeconds"] = 600.into();
    slow["spec"]["containers"][0]["lifecycle"] = json!({"preStop": {"sleep": {"seconds": 600}}});
    let mut run = start(&project.manifest(&[slow]), &["--watch"]);
    run.wait_for_log("app", "first");

    project.write("app.wasm", service("second"));
    run.wait_for(|object| object["reason"] == "Killing");
    for note in ["again to shorten", "again to kill"] {
        run.interrupt();
        wait_for_note(&mut run, note);
    }
    assert_eq!(run.finish().log("app"), ["first"]);
}

#[test]
fn pod_without_grace_period_stops_before_its_next_version_starts() {
    let project = Project::new();
    let manifest = |version: &str| {
        let script = format!("trap 'sleep 0.2; echo bye; exit' TERM; echo {version}; while true; do sleep 0.1; done");
        let mut hasty = pod("app", "busybox");
        hasty["spec"]["terminationGracePeriodSeconds"] = 0.into();
        hasty["spec"]["containers"][0]["command"] = json!(["sh", "-c", script]);
        project.manifest(&[hasty])
    };

    let mut run = start(&manifest("first"), &["--watch"]);
    run.wait_for_log("app", "first");
    manifest("second");
    run.wait_for_log("app", "second");

    run.interrupt();
    assert_eq!(run.finish().log("app"), ["first", "bye", "second", "bye"]);
}

#[test]
fn timeout_ends_a_watch() {
    let project = Project::new();
    project.write("app.wasm", job("done"));
    let ended = run(&project.manifest(&[pod("app", "./app.wasm")]), &["--watch", "--timeout=1s"]);
    assert_eq!(ended.code, Some(TIMED_OUT));
}

#[test]
fn only_files_can_be_watched() {
    for manifest in ["-", "missing.yaml"] {
        let output = output(&["run", "--watch", manifest]);
        assert_eq!(output.status.code(), Some(BAD_INPUT));
        assert!(String::from_utf8_lossy(&output.stderr).contains("not a regular file"), "{output:?}");
    }
}
