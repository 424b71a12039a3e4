//! The conditions about running guests reach the cluster, and leave it again.

use husk_control_plane::{Options, wait_for};
use husk_test_support::world::{is_ready, shell};
use serde_json::{Value, json};

use super::plant::Plant;

fn apply(plant: &Plant, object: &Value) {
    plant.write("applied.json", &object.to_string());
    plant.fleet.kubectl().ok(&["apply", "--validate=false", "-f", &plant.path("applied.json").to_string_lossy()]);
}

fn set_state(plant: &Plant, state: &str) {
    apply(
        plant,
        &json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "pump"}, "data": {"state": state}}),
    );
}

/// Waits until the cluster's pod is ready, and has exactly these conditions of Husk. Returns it as text.
fn wait_for_conditions(plant: &Plant, expected: &[&str]) -> String {
    let has_them = |pod: &Value| {
        let all = pod["status"]["conditions"].as_array().into_iter().flatten();
        let mut own = Vec::from_iter(all.filter_map(|it| it["type"].as_str()?.strip_prefix("husk.dev/")));
        own.sort_unstable();
        is_ready(pod) && own == expected
    };
    wait_for(&format!("the conditions {expected:?}"), || plant.fleet.pods("pump").into_iter().find(has_them))
        .to_string()
}

#[test]
fn conditions_about_guests_follow_the_node() {
    let Some(plant) = Plant::start(Options::default()) else { return };
    let _device = plant.add_device("pump-1", &json!({}));
    set_state(&plant, "ok");

    let mut spec = shell("while true; do echo husk.dev/duties: pump=$(cat /pump/state); sleep 1; done");
    spec["tolerations"] = json!([{"key": "husk.dev/runtime", "operator": "Exists"}]);
    spec["volumes"] = json!([{"name": "pump", "configMap": {"name": "pump"}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "pump", "mountPath": "/pump"}]);
    spec["containers"][0]["envFrom"] = json!([{"configMapRef": {"name": "pump"}}]);

    let labels = json!({"app": "pump"});
    let spec = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": spec}});
    apply(&plant, &json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "pump"}, "spec": spec}));
    wait_for_conditions(&plant, &[]);

    set_state(&plant, "stuck");
    let pod = wait_for_conditions(&plant, &["VariablesCurrent", "Working"]);
    assert!(pod.contains("container app: pump=stuck") && pod.contains("values of ConfigMap pump;"), "{pod}");
    wait_for("the event", || plant.fleet.kubectl().ok(&["describe", "pods"]).contains("pump=stuck").then_some(()));

    set_state(&plant, "ok");
    wait_for_conditions(&plant, &[]);
}
