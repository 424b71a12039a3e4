//! The conditions about running guests: their failing duties, and their outdated variables.

use std::fs;

use husk_test_support::world::{PODS, World, is_ready, restarts, shell};
use serde_json::{Value, json};

use super::references::put;

const WORKING: &str = "husk.dev/Working";
const VARIABLES: &str = "husk.dev/VariablesCurrent";

fn condition<'a>(pod: &'a Value, kind: &str) -> Option<&'a Value> {
    pod["status"]["conditions"].as_array()?.iter().find(|condition| condition["type"] == kind)
}

/// Waits until a pod has a condition with this text in its message, and returns the pod.
fn wait_for(world: &mut World, name: &str, kind: &str, text: &str) -> Value {
    let has_text = |it: &Value| it["status"] == "False" && it["message"].as_str().is_some_and(|it| it.contains(text));
    world.pod_until(name, |pod| condition(pod, kind).is_some_and(has_text))
}

fn wait_for_removal(world: &mut World, name: &str, kind: &str) -> Value {
    world.pod_until(name, |pod| is_ready(pod) && condition(pod, kind).is_none())
}

/// Returns the spec of a pod that keeps running the command in the ConfigMap `script`.
fn scripted() -> Value {
    let mut spec = shell("while true; do . /script/run; sleep 0.2; done");
    spec["volumes"] = json!([{"name": "script", "configMap": {"name": "script"}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "script", "mountPath": "/script"}]);
    spec
}

fn run(world: &World, command: &str) {
    put(world, "ConfigMap", "script", &json!({"run": command}));
}

#[test]
fn failing_duties_are_shown_until_they_work() {
    let mut world = World::new(&[]);
    run(&world, "echo husk.dev/duties: meter=ok meter/voltage=refused pump=timeout; echo husk.dev/working: 1/3");
    world.create("web", &scripted());

    let message = "container app: meter/voltage=refused, pump=timeout";
    let pod = wait_for(&mut world, "web", WORKING, message);
    assert!(is_ready(&pod) && condition(&pod, WORKING).is_some_and(|it| it["reason"] == "DutyFailed"), "{pod}");
    assert!(world.husk_stdout(&["describe", "pod", "web"]).contains(&format!("Failing Duties:\n  {message}\n")));
    world.event("web", "DutyFailed", message);

    // The node owns the condition.
    let mut overwritten = world.pod("web").expect("a pod");
    overwritten["status"]["conditions"].as_array_mut().expect("a list").retain(|it| it["type"] != WORKING);
    overwritten["metadata"]["resourceVersion"] = Value::Null;
    world.send("PUT", &format!("{PODS}/web/status"), &overwritten).ok();
    wait_for(&mut world, "web", WORKING, message);

    run(&world, "echo husk.dev/duties: meter");
    wait_for(&mut world, "web", WORKING, "husk.dev/duties is invalid; write entries such as");

    run(&world, "echo husk.dev/duties: meter=ok; echo husk.dev/working: 1/1");
    assert_eq!(restarts(&wait_for_removal(&mut world, "web", WORKING)), 0);
}

#[test]
fn failure_ends_with_its_instance_and_with_the_agent() {
    let mut world = World::without_agent(&[]);
    world.configure("crashLoopBackOff: {maxContainerRestartPeriod: 2s}\n");
    world.start();
    run(&world, "echo husk.dev/working: 2/3 pump: timeout");

    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": scripted()});
    fs::write(world.path("manifests/web.yaml"), pod.to_string()).expect("written");
    wait_for(&mut world, "web-edge-7", WORKING, "container app: 2/3 working: pump: timeout");

    run(&world, "exit 1");
    let pod = world.pod_until("web-edge-7", |pod| !is_ready(pod) || restarts(pod) > 0);
    assert_eq!(condition(&pod, WORKING), None);

    // Each instance now reports only until the script changes.
    run(&world, "echo husk.dev/duties: pump=stuck");
    wait_for(&mut world, "web-edge-7", WORKING, "container app: pump=stuck");
    run(&world, "echo silent");
    world.until("silence", |world| world.container_log("web-edge-7", "app")?.contains("silent").then_some(()));
    wait_for(&mut world, "web-edge-7", WORKING, "pump=stuck");

    world.kill();
    world.start();
    assert_eq!(condition(&world.pod_until("web-edge-7", is_ready), WORKING), None);
}

#[test]
fn changed_variables_are_shown_until_they_return_or_the_container_restarts() {
    let mut world = World::new(&[]);
    run(&world, "true");
    put(&world, "ConfigMap", "settings", &json!({"RATE": "1"}));
    put(&world, "Secret", "broker", &json!({"password": "b2xk", "unused": "MQ=="}));

    let mut spec = scripted();
    let password = json!({"secretKeyRef": {"name": "broker", "key": "password"}});
    spec["containers"][0]["env"] = json!([{"name": "PASSWORD", "valueFrom": password}]);
    spec["containers"][0]["envFrom"] = json!([{"configMapRef": {"name": "settings"}}]);
    world.create("web", &spec);
    world.pod_until("web", is_ready);

    put(&world, "Secret", "broker", &json!({"password": "b2xk", "unused": "Mg=="}));
    put(&world, "ConfigMap", "settings", &json!({"RATE": "2"}));
    wait_for(&mut world, "web", VARIABLES, "values of ConfigMap settings; to restart it");
    put(&world, "ConfigMap", "settings", &json!({"RATE": "1"}));
    wait_for_removal(&mut world, "web", VARIABLES);

    put(&world, "Secret", "broker", &json!({"password": "bmV3"}));
    assert_eq!(restarts(&wait_for(&mut world, "web", VARIABLES, "values of Secret broker; to restart it")), 0);
    assert!(world.husk_stdout(&["describe", "pod", "web"]).contains("Outdated Variables:\n  the pod's variables"));

    run(&world, "test $PASSWORD = new || exit 1");
    let pod = world.pod_until("web", |pod| restarts(pod) == 1 && is_ready(pod));
    assert_eq!(condition(&pod, VARIABLES), None);
}
