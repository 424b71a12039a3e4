//! `husk run --healthy-for`.

use std::fs;

use husk_test_support::husk::{BAD_INPUT, Ended, FAILED, SUCCEEDED, TIMED_OUT, output, run_text, start};
use serde_json::{Value, json};

const SERVES: &str = "trap 'exit 0' TERM; echo up; sleep 3600";

fn shell(name: &str, script: &str) -> Value {
    json!({"name": name, "image": "busybox", "command": ["sh", "-c", script]})
}

fn exec(script: &str) -> Value {
    json!({"exec": {"command": ["sh", "-c", script]}})
}

fn with(mut object: Value, field: &str, value: Value) -> Value {
    object[field] = value;
    object
}

fn pod(spec: Value) -> String {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": spec}).to_string()
}

fn only(container: Value) -> Value {
    json!({"containers": [container]})
}

fn verdict(ended: &Ended) -> &Value {
    ended.seen.last().filter(|last| last["type"] == "verdict").unwrap_or_else(|| panic!("{}", ended.stderr))
}

#[track_caller]
fn assert_unhealthy(spec: Value, duration: &str, [container, reason, cause]: [&str; 3]) {
    let ended = run_text(&pod(spec), &["--healthy-for", duration]);
    let verdict = verdict(&ended);

    assert_eq!(ended.code, Some(FAILED), "{verdict}");
    let fields = json!([verdict["healthy"], verdict["pod"], verdict["container"], verdict["reason"]]);
    assert_eq!(fields, json!([false, "web", container, reason]), "{verdict}");
    assert!(verdict["text"].as_str().is_some_and(|text| text.contains(cause)), "{verdict}");
}

#[test]
fn check_outlasts_a_liveness_probe_that_has_not_passed() {
    let probe = with(with(exec("false"), "periodSeconds", 2.into()), "timeoutSeconds", 600.into());
    let app = with(shell("app", SERVES), "livenessProbe", probe);
    assert_unhealthy(only(app), "1s", ["app", "Stopped", "Liveness probe failed"]);
}

#[test]
fn duty_must_work_at_the_end() {
    let refused = "echo husk.dev/duties: meter=refused";
    let recovers = only(shell("app", &format!("{refused}; sleep 3; echo husk.dev/duties: meter=ok; {SERVES}")));
    let ended = run_text(&pod(recovers), &["--healthy-for", "1s"]);
    assert_eq!(ended.code, Some(SUCCEEDED), "{}", verdict(&ended));

    // The probe holds the start of the check back until the report is logged.
    let app = shell("app", &format!("{refused}; touch /tmp/reported; {SERVES}"));
    let app = with(app, "readinessProbe", with(exec("test -e /tmp/reported"), "timeoutSeconds", 600.into()));
    let failed = husk_test_support::wait::with_growing_timer("readiness", |seconds| {
        let ended = run_text(&pod(only(app.clone())), &["--healthy-for", "1s", "--timeout", &format!("{seconds}s")]);
        (verdict(&ended)["reason"] != "TimedOut").then_some(ended)
    });
    assert_eq!((failed.code, &verdict(&failed)["reason"]), (Some(FAILED), &json!("Failing")));
    assert!(verdict(&failed)["text"].as_str().is_some_and(|text| text.contains("meter (refused)")));
}

#[test]
fn service_with_init_container_sidecar_and_job_is_healthy() {
    let sidecar = with(shell("sidecar", SERVES), "restartPolicy", "Always".into());
    let app = with(shell("app", SERVES), "lifecycle", json!({"preStop": exec(":")}));
    let service = pod(json!({"initContainers": [shell("setup", ":"), sidecar], "containers": [app]}));
    let spec = json!({"restartPolicy": "Never", "initContainers": [sidecar], "containers": [shell("work", "sleep 2")]});
    let spec = json!({"template": {"spec": spec}});
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "once"}, "spec": spec});

    let ended = run_text(&format!("{service}\n---\n{job}"), &["--healthy-for", "1s"]);
    assert_eq!((ended.code, &verdict(&ended)["healthy"]), (Some(SUCCEEDED), &json!(true)), "{}", verdict(&ended));
    assert!(ended.event("work", "Completed") < ended.event("app", "Killing"));
}

#[test]
fn exit_ends_the_run_at_once() {
    assert_unhealthy(only(shell("app", "exit 3")), "1h", ["app", "Exited", "exited with code 3"]);
    assert_unhealthy(only(shell("app", "exit 0")), "1h", ["app", "Exited", "meant to keep running"]);

    let spec = with(only(shell("app", SERVES)), "initContainers", json!([shell("setup", "exit 4")]));
    assert_unhealthy(spec, "1h", ["setup", "Exited", "exited with code 4"]);

    let starved = with(shell("app", SERVES), "resources", json!({"limits": {"memory": "512Ki"}}));
    assert_unhealthy(only(starved), "1h", ["app", "OOMKilled", "memory limit of the container"]);
}

#[test]
fn failed_probe_ends_the_run_at_once() {
    let mut probe = exec("if [ -e /probed ]; then echo stuck; exit 1; fi; touch /probed");
    for (field, value) in [("periodSeconds", 1), ("failureThreshold", 1), ("timeoutSeconds", 600)] {
        probe[field] = value.into();
    }

    for (kind, reason) in [("livenessProbe", "Stopped"), ("readinessProbe", "NotReady")] {
        let app = with(shell("app", SERVES), kind, probe.clone());
        assert_unhealthy(only(app), "1h", ["app", reason, "probe failed: exit code 1: stuck"]);
    }
}

#[test]
fn ungraceful_stop_fails() {
    let stubborn = |grace: u32| {
        let app = shell("app", "trap '' TERM; touch /up; while :; do sleep 3600; done");
        let app = with(app, "readinessProbe", exec("test -e /up"));
        with(only(app), "terminationGracePeriodSeconds", grace.into())
    };
    assert_unhealthy(stubborn(1), "1s", ["app", "Killed", "grace period"]);

    let app = with(shell("app", SERVES), "lifecycle", json!({"preStop": exec("exit 5")}));
    assert_unhealthy(only(app), "1s", ["app", "HookFailed", "preStop hook failed: exit code 5"]);
}

#[test]
fn pod_that_is_never_ready_times_out() {
    let app = with(shell("app", SERVES), "readinessProbe", exec("exit 1"));
    let ended = run_text(&pod(only(app)), &["--healthy-for", "1s", "--timeout", "2s"]);

    assert_eq!(ended.code, Some(TIMED_OUT));
    assert_eq!([&verdict(&ended)["container"], &verdict(&ended)["reason"]], ["app", "TimedOut"]);
}

#[test]
fn interrupted_run_fails() {
    let file = tempfile::Builder::new().suffix(".yaml").tempfile().expect("a file");
    fs::write(&file, pod(only(shell("app", SERVES)))).expect("written");
    let mut run = start(file.path(), &["--healthy-for", "1h"]);
    run.wait_for_log("app", "up");
    run.interrupt();

    let ended = run.finish();
    assert_eq!(ended.terminated("app")["exitCode"], 0);
    assert_eq!((ended.code, &verdict(&ended)["reason"]), (Some(FAILED), &json!("Interrupted")));
}

#[test]
fn run_without_a_service_fails() {
    let once = pod(with(only(shell("app", ":")), "restartPolicy", "Never".into()));
    let ended = run_text(&once, &["--healthy-for", "1h"]);
    assert_eq!((ended.code, &verdict(&ended)["reason"]), (Some(FAILED), &json!("Exited")));

    let no_pod = "{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}}";
    assert_eq!(run_text(no_pod, &["--healthy-for", "1s"]).code, Some(BAD_INPUT));
    assert_eq!(output(&["run", "pod.yaml", "--watch", "--healthy-for", "1s"]).status.code(), Some(BAD_INPUT));
}
