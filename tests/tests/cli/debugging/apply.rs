//! `husk apply` after a local module has changed.

use std::path::Path;

use husk_test_support::wait::until;
use serde_json::{Value, json};

use super::{Project, job, pod, service};
use crate::cli::agent::{CommandOutput, TestAgent};

pub(super) fn submit(agent: &TestAgent, verb: &str, manifest: &Path, flags: &[&str]) -> CommandOutput {
    agent.husk(&[&[verb, "-f", &manifest.display().to_string()], flags].concat())
}

/// Waits until the only pod has logged `line`, and returns its UID.
pub(super) fn wait_for_only_pod(agent: &TestAgent, line: &str) -> Value {
    let only_pod = || match &agent.json(&["get", "pods"])["items"].as_array()?[..] {
        [pod] => Some(pod["metadata"].clone()),
        _ => None,
    };

    until(line, || {
        let metadata = only_pod()?;
        let log = agent.husk(&["logs", metadata["name"].as_str()?]).out;
        // The log may be that of a replacement with the same name.
        (log.trim_end() == line && only_pod()?["uid"] == metadata["uid"]).then(|| metadata["uid"].clone())
    })
}

pub(super) fn workload(kind: &str) -> Value {
    let labels = json!({"app": "app"});
    let template = json!({"metadata": {"labels": labels}, "spec": pod("app", "./app.wasm")["spec"]});
    let mut object =
        json!({"apiVersion": "batch/v1", "kind": kind, "metadata": {"name": "app"}, "spec": {"template": template}});

    if kind != "Job" {
        object["apiVersion"] = "apps/v1".into();
        object["spec"]["selector"] = json!({"matchLabels": labels});
        object["spec"]["template"]["spec"]["restartPolicy"] = "Always".into();
    }
    object
}

#[test]
fn changed_module_runs_and_unchanged_one_stays() {
    let agent = TestAgent::start();
    let kinds = ["Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "Job"];
    for object in kinds.map(workload).into_iter().chain([pod("app", "./app.wasm")]) {
        let project = Project::new();
        let build = if object["kind"] == "Job" { job } else { service };
        let manifest = project.manifest(&[object]);

        for (version, action) in [("v1", "created"), ("v2", "configured")] {
            project.write("app.wasm", build(version));
            let output = submit(&agent, "apply", &manifest, &[]).ok();
            assert!(output.ends_with(&format!("/app {action}\n")), "{output}");
            let uid = wait_for_only_pod(&agent, version);

            let output = submit(&agent, "apply", &manifest, &[]).ok();
            assert!(output.ends_with("/app unchanged\n"), "{output}");
            assert_eq!(wait_for_only_pod(&agent, version), uid);
        }

        submit(&agent, "delete", &manifest, &["--cascade=foreground"]).ok();
    }
}

#[test]
fn object_of_another_client_restarts_only_for_a_change() {
    let agent = TestAgent::start();
    for object in [workload("Deployment"), pod("app", "./app.wasm")] {
        let project = Project::new();
        let manifest = project.manifest(&[object]);
        project.write("app.wasm", service("v1"));
        submit(&agent, "create", &manifest, &[]).ok();
        let uid = wait_for_only_pod(&agent, "v1");
        agent.husk(&["wait", "--for=condition=Ready", "pods", "--all", "--timeout=180s"]).ok();

        submit(&agent, "apply", &manifest, &[]).ok();
        assert_eq!(wait_for_only_pod(&agent, "v1"), uid);

        project.write("app.wasm", service("v2"));
        assert!(submit(&agent, "apply", &manifest, &[]).ok().ends_with("/app configured\n"));
        wait_for_only_pod(&agent, "v2");

        submit(&agent, "delete", &manifest, &["--cascade=foreground"]).ok();
    }
}

#[test]
fn pod_survives_dry_run_damaged_module_and_rejected_edit() {
    let agent = TestAgent::start();
    let project = Project::new();
    let mut object = pod("app", "./app.wasm");
    let manifest = project.manifest(&[object.clone()]);
    project.write("app.wasm", service("v1"));
    submit(&agent, "apply", &manifest, &[]).ok();
    let uid = wait_for_only_pod(&agent, "v1");

    project.write("app.wasm", &service("v2")[..20]);
    let output = submit(&agent, "apply", &manifest, &[]);
    assert!(output.out == "pod/app unchanged\n" && output.err.contains("not restarted"), "{output:?}");

    project.write("app.wasm", service("v2"));
    let output = submit(&agent, "apply", &manifest, &["--dry-run=server"]).ok();
    assert_eq!(output, "pod/app configured (server dry run)\n");

    object["spec"]["containers"][0]["args"] = json!(["immutable"]);
    submit(&agent, "apply", &project.manifest(&[object]), &[]).failed();
    assert_eq!(wait_for_only_pod(&agent, "v1"), uid);
}

#[test]
fn pod_that_started_with_the_new_module_stays() {
    let agent = TestAgent::start();
    let project = Project::new();
    let manifest = project.manifest(&[workload("ReplicaSet")]);
    project.write("app.wasm", service("v1"));
    submit(&agent, "apply", &manifest, &[]).ok();
    wait_for_only_pod(&agent, "v1");

    project.write("app.wasm", service("v2"));
    agent.husk(&["delete", "pods", "--all"]).ok();
    let uid = wait_for_only_pod(&agent, "v2");
    agent.husk(&["wait", "--for=condition=Ready", "pods", "--all", "--timeout=180s"]).ok();

    submit(&agent, "apply", &manifest, &[]).ok();
    assert_eq!(wait_for_only_pod(&agent, "v2"), uid);
}

#[test]
fn pod_with_a_finalizer_is_not_replaced() {
    let agent = TestAgent::start();
    let project = Project::new();
    let mut object = pod("app", "./app.wasm");
    object["metadata"]["finalizers"] = json!(["example.com/audit"]);
    let manifest = project.manifest(&[object]);
    project.write("app.wasm", service("v1"));
    submit(&agent, "apply", &manifest, &[]).ok();
    let uid = wait_for_only_pod(&agent, "v1");

    project.write("app.wasm", service("v2"));
    let output = submit(&agent, "apply", &manifest, &[]);
    assert!(output.err.contains("example.com/audit"), "{output:?}");
    output.failed();

    let live = agent.json(&["get", "pod", "app"]);
    assert!(live["metadata"]["uid"] == uid && live["metadata"]["deletionTimestamp"].is_null(), "{live}");
}
