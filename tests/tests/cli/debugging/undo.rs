//! `kubectl rollout undo` after `husk apply` has rolled out a changed module.

use std::fs;

use husk_test_support::wait::until;
use serde_json::json;

use super::apply::{submit, wait_for_only_pod, workload};
use super::{Project, service};
use crate::cli::agent::{CommandOutput, TestAgent};
use crate::cli::kubectl::Kubectl;

/// Runs `husk image` on the agent's store.
fn image(agent: &TestAgent, arguments: &[&str]) -> CommandOutput {
    let mut command = agent.command(&["image"]);
    command.args(arguments).arg("--data-dir").arg(agent.socket().with_file_name("data"));
    CommandOutput::new(command.output().expect("husk starts"))
}

#[test]
fn undo_runs_the_earlier_module() {
    let mut agent = TestAgent::start();
    let Some(kubectl) = Kubectl::for_agent(&agent) else { return };

    for kind in ["Deployment", "StatefulSet", "DaemonSet"] {
        let project = Project::new();
        let manifest = project.manifest(&[workload(kind)]);
        let release = |agent: &TestAgent, version: &str| {
            project.write("app.wasm", service(version));
            submit(agent, "apply", &manifest, &[]).ok();
            wait_for_only_pod(agent, version);
        };
        release(&agent, "v1");
        release(&agent, "v2");

        fs::remove_file(project.path("app.wasm")).expect("removed");
        agent.kill_and_restart();
        image(&agent, &["gc", "--all"]).ok();
        kubectl.run(&["rollout", "undo", &format!("{kind}/app")]).ok();
        wait_for_only_pod(&agent, "v1");

        release(&agent, "v2");
        submit(&agent, "delete", &manifest, &["--cascade=foreground"]).ok();
    }

    until("the modules are collected", || {
        image(&agent, &["gc", "--all"]).ok();
        (!image(&agent, &["ls"]).ok().contains("app.wasm@")).then_some(())
    });
}

#[test]
fn undo_restores_a_directory_and_keeps_other_conflicts() {
    let agent = TestAgent::start();
    let Some(kubectl) = Kubectl::for_agent(&agent) else { return };
    let project = Project::new();
    fs::create_dir(project.path("app")).expect("created");

    let mut object = workload("Deployment");
    for version in ["v1", "v2"] {
        object["spec"]["template"]["spec"]["containers"] =
            json!([{"name": "app", "image": "./app", "args": [version]}]);
        let manifest = project.manifest(&[object.clone()]);
        project.write("app/app.wasm", service(version));
        submit(&agent, "apply", &manifest, &[]).ok();
        wait_for_only_pod(&agent, version);
        assert!(submit(&agent, "apply", &manifest, &[]).ok().ends_with("/app unchanged\n"));
    }

    kubectl.run(&["rollout", "undo", "deployment/app"]).ok();
    wait_for_only_pod(&agent, "v1");

    let error = submit(&agent, "apply", &project.manifest(&[object]), &[]).failed();
    assert!(error.contains("1 conflict") && error.contains(".args") && !error.contains("husk.dev"), "{error}");
}

#[test]
fn edit_pins_the_workload_of_another_client() {
    let agent = TestAgent::start();
    let project = Project::new();
    let mut object = workload("Deployment");
    object["spec"]["replicas"] = 0.into();
    project.write("app.wasm", service("v1"));
    submit(&agent, "create", &project.manifest(&[object.clone()]), &[]).ok();

    object["spec"]["template"]["metadata"]["labels"]["tier"] = "edge".into();
    submit(&agent, "apply", &project.manifest(&[object]), &[]).ok();

    let list = image(&agent, &["ls"]).ok();
    let name = list.split_whitespace().find(|word| word.starts_with("app.wasm@")).expect("the module is stored");
    let output = image(&agent, &["rm", name]);
    assert!(output.code != 0 && output.err.contains("cannot be pulled again"), "{output:?}");
}

#[test]
fn restart_runs_a_rebuilt_module_but_not_one_that_was_undone() {
    let agent = TestAgent::start();
    let Some(kubectl) = Kubectl::for_agent(&agent) else { return };
    let project = Project::new();
    let manifest = project.manifest(&[workload("Deployment")]);
    let roll_out = |verb: &str, version: &str| {
        // kubectl refuses a second restart within one second.
        until(verb, || (kubectl.run(&["rollout", verb, "deployment/app"]).code == 0).then_some(()));
        kubectl.run(&["rollout", "status", "deployment/app", "--timeout=170s"]).ok();
        wait_for_only_pod(&agent, version);
    };

    for version in ["v1", "v2"] {
        project.write("app.wasm", service(version));
        submit(&agent, "apply", &manifest, &[]).ok();
        wait_for_only_pod(&agent, version);
    }
    roll_out("undo", "v1");
    roll_out("restart", "v1");

    project.write("app.wasm", service("v3"));
    roll_out("restart", "v3");
    until("the event", || kubectl.run(&["get", "events"]).ok().contains("ModuleNotApplied").then_some(()));
}
