//! Exec probes run in the container's context and are killed on timeout.

use husk_test_support::husk::{Run, container, start};
use serde_json::Value;

/// Starts `husk run` with a pod whose container runs one script and uses another as its readiness probe. The last
/// argument holds further probe fields in YAML.
fn start_probed_pod(script: &str, probe: &str, probe_fields: &str) -> (tempfile::TempDir, Run) {
    let pod = format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: probed}}\nspec:\n  terminationGracePeriodSeconds: 1\n  containers:\n  \
         - name: app\n    image: busybox\n    env: [{{name: PLACE, value: edge}}]\n    command: [sh, -c, {script:?}]\n    \
         readinessProbe: {{{probe_fields}, exec: {{command: [sh, -c, {probe:?}]}}}}\n"
    );
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("pod.yaml");
    std::fs::write(&path, pod).expect("written");
    let run = start(&path, &[]);
    (directory, run)
}

fn is_ready(object: &Value) -> bool {
    container(&object["status"], "app")["ready"] == true
}

// spec: PROBE-13
#[test]
fn exec_probe_shares_container_files_and_environment() {
    // The container and the probe each wait for a file from the other. The first probe fails and creates `/probed`, the
    // container then creates `/made`, and a later probe succeeds because it sees that file and `$PLACE`.
    let (_directory, mut run) = start_probed_pod(
        "until [ -e /probed ]; do sleep 0.1; done; touch /made; sleep 3600",
        "[ -e /made ] && [ $PLACE = edge ] && exit 0; touch /probed; echo $PLACE; exit 1",
        "initialDelaySeconds: 1, periodSeconds: 1, timeoutSeconds: 60",
    );
    let event = run.wait_for(|o| o["reason"] == "Unhealthy");
    assert_eq!(event["message"], "Readiness probe failed: exit code 1: edge");
    run.wait_for(is_ready);
    run.interrupt();
    // A probe's output does not appear in the container's log.
    assert!(run.finish().log("app").is_empty());
}

// spec: PROBE-13
#[test]
fn slow_exec_probe_fails_and_is_killed() {
    // The probe never exits and keeps appending lines to `/beats`. The container logs the number of lines once per
    // second.
    let (_directory, mut run) = start_probed_pod(
        "while true; do sleep 1; wc -l < /beats; done",
        "while true; do echo x >> /beats; sleep 0.1; done",
        // The pauses between its runs double.
        "periodSeconds: 1000, timeoutSeconds: 2",
    );
    let event = run.wait_for(|o| o["reason"] == "Unhealthy");
    assert_eq!(event["message"], "Readiness probe failed: timed out after 2s");
    // Two equal counts in a row show that the probe was killed. Otherwise this loop runs until the harness times out.
    let mut previous_count = Value::Null;
    loop {
        let count = run.wait_for(|o| o["type"] == "log" && o["container"] == "app")["text"].clone();
        if count == previous_count {
            break;
        }
        previous_count = count;
    }
    run.interrupt();
    assert!(!run.finish().statuses().any(|status| container(status, "app")["ready"] == true));
}
