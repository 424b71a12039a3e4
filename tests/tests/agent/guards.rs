//! The fields that a client cannot choose, and the reports about its writes.

use std::fs;

use husk_test_support::world::{PODS, World, shell};
use serde_json::{Value, json};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Returns an object of the core group with these top-level fields.
pub(super) fn object(kind: &str, name: &str, mut fields: Value) -> Value {
    fields["apiVersion"] = "v1".into();
    fields["kind"] = kind.into();
    fields["metadata"]["name"] = name.into();
    fields
}

/// Returns a workload that is named after its kind.
pub(super) fn workload(kind: &str, mut template: Value) -> Value {
    template["metadata"]["labels"]["app"] = kind.into();
    let mut workload = object(kind, &kind.to_lowercase(), json!({"spec": {"template": template}}));

    if kind == "Job" {
        workload["apiVersion"] = "batch/v1".into();
    } else {
        workload["apiVersion"] = "apps/v1".into();
        workload["spec"]["selector"]["matchLabels"]["app"] = kind.into();
    }
    workload
}

/// Runs `husk apply`, which must succeed, and returns its output and its warnings.
pub(super) fn apply(world: &World, object: &Value, flags: &[&str]) -> String {
    let file = world.path("object.json");
    fs::write(&file, object.to_string()).expect("written");

    let output = world.husk(&["apply", "-f"]).arg(file).args(flags).output().expect("husk starts");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn only_the_node_marks_pods() {
    let mut world = World::new(&[]);
    let mut annotations = json!({});
    for key in ["kept", "restored", "held", "restart-if-evicted", "local-ip", "board-bundle", "replica"] {
        annotations[format!("husk.dev/{key}")] = "forged".into();
    }
    let metadata = json!({"annotations": annotations, "labels": {"husk.dev/restored": "forged"}});
    let marked = json!({"metadata": metadata, "spec": shell("sleep 100000")});
    let is_clean = |pod: &Value| !pod.to_string().contains("forged");

    let pod = object("Pod", "web", marked.clone());
    assert!(is_clean(&world.send("POST", PODS, &pod).ok()));
    for subresource in ["", "/status", "/resize", "/ephemeralcontainers"] {
        let patched = world.send("PATCH", &format!("{PODS}/web{subresource}"), &json!({"metadata": metadata})).ok();
        assert!(is_clean(&patched), "{subresource}: {patched}");
    }

    let template = json!({"metadata": {"annotations": annotations}, "spec": marked["spec"]});
    for object in [pod, workload("Deployment", template), workload("ReplicaSet", marked)] {
        let output = apply(&world, &object, &["--force-conflicts"]);
        assert!(output.contains("metadata.annotations[husk.dev/kept]: only the node"), "{output}");
    }
    world.event("replicaset", "FailedCreate", "set only by the node");

    let pods = world.until("both pods", |world| Some(world.get(PODS)?.ok()).filter(|it| it["items"][1].is_object()));
    assert!(is_clean(&pods), "{pods}");
}

#[test]
fn own_priority_cannot_bypass_a_quota() {
    let mut world = World::new(&[]);
    let template = |class: &str, priority: i32| {
        let mut spec = shell("sleep 100000");
        spec["priorityClassName"] = class.into();
        spec["priority"] = priority.into();
        json!({"spec": spec})
    };
    let create = |class, priority| {
        world.send("POST", &format!("{PODS}?dryRun=All"), &object("Pod", "web", template(class, priority))).code
    };
    assert_eq!(create("", 5), 201);

    let term = json!({"scopeName": "PriorityClass", "operator": "In", "values": ["system-node-critical"]});
    let spec = json!({"hard": {"pods": "0"}, "scopeSelector": {"matchExpressions": [term]}});
    apply(&world, &object("ResourceQuota", "classes", json!({"spec": spec})), &[]);
    for class in ["", "missing", "system-cluster-critical"] {
        assert_eq!([-1, 0, 2_000_001_000].map(|priority| create(class, priority)), [201, 201, 403], "{class}");
    }

    apply(&world, &workload("ReplicaSet", template("", 5)), &[]);
    world.event("replicaset", "FailedCreate", "must not be provided in pod spec");
}

#[test]
fn apply_warns_only_about_a_missing_class() {
    let world = World::new(&[]);
    let mut class = object("PriorityClass", "high", json!({"value": 10}));
    class["apiVersion"] = "scheduling.k8s.io/v1".into();
    apply(&world, &class, &[]);

    for (name, warnings) in [("high", 0), ("missing", 1)] {
        let mut pod = object("Pod", name, json!({"spec": shell("sleep 100000")}));
        pod["spec"]["priorityClassName"] = name.into();
        assert_eq!(apply(&world, &pod, &[]).matches("priorityClassName").count(), warnings, "{name}");
    }
}

#[test]
fn apply_reports_a_changed_secret() {
    let world = World::new(&[]);
    for (password, mode, action) in [
        ("old", "none", "created"),
        ("old", "server", "unchanged"),
        ("new", "server", "configured"),
        ("new", "none", "configured"),
        ("new", "none", "unchanged"),
    ] {
        let secret = object("Secret", "db", json!({"stringData": {"password": password}}));
        let output = apply(&world, &secret, &["--dry-run", mode]);
        assert!(output.contains(action), "{password} {mode}: {output}");
    }
}

#[test]
fn large_collection_is_deleted_and_returned_whole() {
    let world = World::new(&[]);
    let fields = json!({"metadata": {"labels": {"size": "large"}}, "data": {"text": "x".repeat(600_000)}});
    for index in 0..5 {
        world.send("POST", MAPS, &object("ConfigMap", &format!("map-{index}"), fields.clone())).ok();
    }

    let selected = format!("{MAPS}?labelSelector=size");
    let deleted = world.send("DELETE", &selected, &json!({})).ok();
    let items = deleted["items"].as_array().expect("a list");
    assert_eq!(items.iter().filter(|map| map["data"] == fields["data"]).count(), 5);
    assert_eq!(world.get(&selected).expect("a response").ok()["items"], json!([]));
}
