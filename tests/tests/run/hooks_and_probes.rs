//! Hooks and probes follow the kubelet in their order, their variables and their output.

use husk_test_support::husk::{SUCCEEDED, container, output, root, run, run_text, start};
use serde_json::{Value, json};

/// Returns the path of a manifest in `tests/faults`.
fn fault_manifest(name: &str) -> std::path::PathBuf {
    root().join("tests/faults").join(name)
}

fn pod(policy: &str, containers: impl IntoIterator<Item = Value>) -> String {
    let spec = json!({"restartPolicy": policy, "containers": Vec::from_iter(containers)});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "test"}, "spec": spec}).to_string()
}

fn exec(script: &str) -> Value {
    json!({"exec": {"command": ["sh", "-c", script]}})
}

// spec: HOOK-01
#[test]
fn next_container_waits_for_post_start() {
    let ended = run(&fault_manifest("post-start-holds-next.yaml"), &[]);
    assert_eq!(ended.code, Some(SUCCEEDED), "{}", ended.stderr);
    assert_eq!((ended.log("proxy"), ended.log("app")), (vec!["hook done"], vec!["app started"]));
    let hook_ended = ended.position(|object| container(&object["status"], "proxy")["state"]["running"].is_object());
    assert!(hook_ended < ended.event("app", "Started"));
}

// spec: HOOK-01
#[test]
fn simulation_waits_for_post_start() {
    let manifest = fault_manifest("post-start-holds-next.yaml").display().to_string();
    let simulation = output(&["simulate", &manifest, "-o", "json"]);
    let simulation: Value = serde_json::from_slice(&simulation.stdout).expect("JSON");
    let changes = simulation["changes"].as_array().expect("a list of changes");
    let ready = |name: &str| changes.iter().position(|change| change["container"] == name && change["what"] == "ready");
    assert!(ready("proxy").is_some() && ready("proxy") < ready("app"), "{changes:#?}");
}

// spec: PROBE-13
#[test]
fn exec_probe_expands_variables() {
    let mut run = start(&fault_manifest("exec-probe-variable.yaml"), &[]);
    run.wait_for(|object| container(&object["status"], "app")["ready"] == true);
}

#[test]
fn probe_and_hook_write_to_the_log_and_only_the_probe_is_expanded() {
    let mut probe = exec("echo 'probe $(WORD)' >> /proc/1/fd/2; touch /probed");
    (probe["periodSeconds"], probe["timeoutSeconds"]) = (3600.into(), 3600.into());
    let app = json!({
        "name": "app",
        "image": "busybox",
        "env": [{"name": "WORD", "value": "expanded"}],
        "command": ["sh", "-c", "until [ -e /probed ]; do sleep 0.1; done"],
        "lifecycle": {"postStart": exec("echo 'hook $(WORD)' > /proc/1/fd/1; echo not logged")},
        "readinessProbe": probe,
    });
    assert_eq!(run_text(&pod("Never", [app]), &[]).log("app"), ["hook $(WORD)", "probe expanded"]);
}

#[test]
fn exit_during_probe_or_hook_is_not_a_failure() {
    // The exit races with the failure that it causes, so one container would not show a defect reliably.
    let containers = (0..24).map(|number| {
        let mut container = json!({
            "name": format!("c{number}"),
            "image": "busybox",
            "command": ["sh", "-c", "until [ -e /begun ]; do sleep 0.05; done"],
        });
        let mut handler = exec("touch /begun; sleep 3600");
        if number < 12 {
            (handler["failureThreshold"], handler["timeoutSeconds"]) = (1.into(), 3600.into());
            // A failure in the first period would not count.
            handler["initialDelaySeconds"] = 1.into();
            handler["periodSeconds"] = 1.into();
            container["livenessProbe"] = handler;
        } else {
            container["lifecycle"] = json!({"postStart": handler});
        }
        container
    });
    let ended = run_text(&pod("OnFailure", containers), &[]);
    assert_eq!(ended.code, Some(SUCCEEDED), "{}", ended.stderr);
    for name in (0..24).map(|number| format!("c{number}")) {
        assert_eq!(ended.container(&name)["restartCount"], 0, "{name}");
        assert!(!ended.reasons(&name).contains(&"Killing"), "{name}: {:?}", ended.reasons(&name));
    }
}
