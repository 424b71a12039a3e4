//! Ctrl-C stops pods gracefully, a second one shortens the grace period, and a third one exits immediately.

use husk_test_support::husk::{FAILED, TIMED_OUT, ended, run_text, start};
use husk_test_support::wait::with_growing_timer;

/// A pod that ignores SIGTERM and has a grace period of one hour.
const STUBBORN: &str = "
apiVersion: v1
kind: Pod
metadata: {name: stubborn}
spec:
  terminationGracePeriodSeconds: 3600
  containers:
  - name: app
    image: busybox
    command: [sh, -c, \"trap '' TERM; echo deaf; while true; do sleep 1; done\"]
";

fn start_stubborn_pod() -> (tempfile::TempDir, husk_test_support::husk::Run) {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("pod.yaml");
    std::fs::write(&path, STUBBORN).expect("written");
    let mut run = start(&path, &["--data-dir", &directory.path().join("data").display().to_string()]);
    run.wait_for_log("app", "deaf");
    (directory, run)
}

// spec: TERM-05
#[test]
fn second_interrupt_shortens_grace_period() {
    let (_directory, mut run) = start_stubborn_pod();
    run.interrupt();
    run.wait_for(|o| o["type"] == "event" && o["reason"] == "Killing");
    run.interrupt();
    let ended = run.finish();
    assert_eq!(ended.code, Some(FAILED));
    assert_eq!(ended.terminated("app")["exitCode"], 137);
}

#[test]
fn third_interrupt_exits_immediately() {
    let (directory, mut run) = start_stubborn_pod();
    for note in ["again to shorten the grace period", "again to kill", "killing"] {
        run.interrupt();
        run.wait_for(|o| o["type"] == "note" && o["text"].as_str().is_some_and(|text| text.contains(note)));
    }
    let run = run.finish();
    assert_eq!(run.code, Some(FAILED));
    assert_eq!(run.seen.last().expect("something")["type"], "gone");
    // Unlike the second interrupt, the third does not wait for the container to exit. It still leaves nothing behind.
    assert!(run.seen.iter().all(|o| ended(o, "app").is_null()), "{:#?}", run.seen);
    let pods = std::fs::read_dir(directory.path().join("data/pods")).into_iter().flatten().flatten();
    assert_eq!(pods.count(), 0);
}

#[test]
fn timeout_stops_pod_gracefully() {
    let pod = "
apiVersion: v1
kind: Pod
metadata: {name: sleeper}
spec:
  containers:
  - name: app
    image: busybox
    command: [sh, -c, \"trap 'echo bye; exit 0' TERM; echo trapped; while true; do sleep 1; done\"]
";
    let ended = with_growing_timer("the trap is set", |seconds| {
        let ended = run_text(pod, &["--timeout", &format!("{seconds}s")]);
        (!ended.log("app").is_empty()).then_some(ended)
    });

    assert_eq!(ended.code, Some(TIMED_OUT), "{}", ended.stderr);
    assert_eq!(ended.log("app"), ["trapped", "bye"]);
}

#[test]
fn pod_without_grace_period_gets_its_signal() {
    let directory = tempfile::tempdir().expect("a directory");
    let script = "trap 'echo >/host/flushed; exit' TERM; echo trapped; while true; do sleep 0.1; done";
    let pod = serde_json::json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "hasty"}, "spec": {
        "terminationGracePeriodSeconds": 0,
        "volumes": [{"name": "host", "hostPath": {"path": directory.path()}}],
        "containers": [{
            "name": "app", "image": "busybox", "command": ["sh", "-c", script],
            "volumeMounts": [{"name": "host", "mountPath": "/host"}],
        }],
    }});
    let manifest = directory.path().join("pod.json");
    std::fs::write(&manifest, pod.to_string()).expect("written");

    let mut run = start(&manifest, &[]);
    run.wait_for_log("app", "trapped");
    run.interrupt();
    run.finish();
    assert!(directory.path().join("flushed").exists());
}
