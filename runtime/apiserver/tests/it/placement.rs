//! PriorityClasses, RuntimeClasses, pod groups and writes to a pod's status.

use husk_kubectl::Kubectl;
use husk_test_support::async_wait::until;
use serde_json::{Value, json};

use crate::it::client::{Client, Reply};
use crate::it::server::{NODE, Server, pod};

const PODS: &str = "/api/v1/namespaces/default/pods";
const PRIORITY_CLASSES: &str = "/apis/scheduling.k8s.io/v1/priorityclasses";
const RUNTIME_CLASSES: &str = "/apis/node.k8s.io/v1/runtimeclasses";
const GROUPS: &str = "/apis/scheduling.k8s.io/v1beta1/namespaces/default/podgroups";
const ALPHA_GROUPS: &str = "/apis/scheduling.k8s.io/v1alpha3/namespaces/default/podgroups";
const COMPOSITES: &str = "/apis/scheduling.k8s.io/v1alpha3/namespaces/default/compositepodgroups";
const MERGE: &str = "application/merge-patch+json";

/// Creates an object with the given top-level fields. The version is taken from the path.
async fn create(client: &Client, path: &str, kind: &str, name: &str, mut object: Value) -> Reply {
    let version: Vec<&str> = path.split('/').skip(2).take(2).collect();
    (object["apiVersion"], object["kind"]) = (version.join("/").into(), kind.into());
    object["metadata"] = json!({"name": name});
    client.post(path, &object).await
}

/// Creates a pod with additional fields in its spec.
async fn create_pod(client: &Client, name: &str, fields: Value) -> Reply {
    let mut pod = pod(name);
    pod["spec"].as_object_mut().expect("a spec").extend(fields.as_object().expect("fields").clone());
    client.post(PODS, &pod).await
}

#[track_caller]
fn assert_error(reply: &Reply, code: u16, text: &str) {
    let (actual, _, message) = reply.error();
    assert!(actual == code && message.contains(text), "{actual}: {message}");
}

// spec: META-08
#[tokio::test]
async fn priority_comes_from_class() {
    let server = Server::start().await;
    let client = server.client();
    let class = async |name, fields| create(&client, PRIORITY_CLASSES, "PriorityClass", name, fields).await;
    assert_eq!(create_pod(&client, "plain", json!({})).await.ok()["spec"]["priority"], 0);
    assert_eq!(class("high", json!({"value": 100})).await.ok()["preemptionPolicy"], "PreemptLowerPriority");
    let high = create_pod(&client, "high", json!({"priorityClassName": "high"})).await;
    assert_eq!((&high.ok()["spec"]["priority"], high.warnings()), (&json!(100), Vec::new()));
    let reply = create_pod(&client, "x", json!({"priorityClassName": "high", "priority": 7})).await;
    assert_error(&reply, 403, "the integer value of priority (7) must not be provided in pod spec");
    let reply = create_pod(&client, "x", json!({"priorityClassName": "high", "preemptionPolicy": "Never"})).await;
    assert_error(&reply, 403, "computed PreemptLowerPriority from the given PriorityClass name");

    class("usual", json!({"value": 5, "globalDefault": true, "preemptionPolicy": "Never"})).await.ok();
    let spec = create_pod(&client, "usual", json!({})).await.ok()["spec"].clone();
    assert_eq!(
        json!([spec["priorityClassName"], spec["priority"], spec["preemptionPolicy"]]),
        json!(["usual", 5, "Never"])
    );
    assert_error(&class("second", json!({"globalDefault": true})).await, 403, "usual is already marked as default");
    client.patch(&format!("{PRIORITY_CLASSES}/usual"), MERGE, &json!({"description": "new"})).await.ok();

    // A pod keeps its priority when its class is deleted and when an update omits the field.
    client.delete(&format!("{PRIORITY_CLASSES}/high")).await.ok();
    let omitted = client.patch(&format!("{PODS}/high"), MERGE, &json!({"spec": {"priority": null}})).await;
    assert_eq!(omitted.ok()["spec"]["priority"], 100);
    server.shut_down().await;
}

// spec: META-08
#[tokio::test]
async fn system_classes_are_reserved() {
    let server = Server::start().await;
    let client = server.client();
    let path = format!("{PRIORITY_CLASSES}/system-node-critical");
    assert_eq!(client.get(&path).await.ok()["value"], 2_000_001_000);
    assert_error(&client.delete(&path).await, 403, "this is a system priority class and cannot be deleted");
    assert_error(&client.patch(&path, MERGE, &json!({"value": 1})).await, 422, "value: Invalid value");
    let critical = create_pod(&client, "a", json!({"priorityClassName": "system-cluster-critical"})).await;
    assert_eq!((&critical.ok()["spec"]["priority"], critical.warnings()), (&json!(2_000_000_000), Vec::new()));
    for (name, fields, code, text) in [
        ("system-mine", json!({"value": 1}), 422, "reserved for system use only"),
        ("big", json!({"value": 1_000_000_001}), 422, "value: Forbidden: maximum allowed value"),
        ("policy", json!({"preemptionPolicy": "Always"}), 422, "preemptionPolicy: Unsupported value"),
        ("text", json!({"value": "high"}), 400, "value: expected an integer"),
    ] {
        assert_error(&create(&client, PRIORITY_CLASSES, "PriorityClass", name, fields).await, code, text);
    }
    server.shut_down().await;
}

// spec: META-08, META-09
#[tokio::test]
async fn pods_without_classes_keep_their_fields() {
    let server = Server::start().await;
    let client = server.client();
    let fields = json!({"priorityClassName": "a", "runtimeClassName": "b", "priority": 7, "overhead": {"cpu": "10m"}});
    let reply = create_pod(&client, "unknown", fields).await;
    let spec = &reply.ok()["spec"];
    assert_eq!((&spec["priority"], &spec["overhead"]["cpu"]), (&json!(7), &json!("10m")));
    for field in ["priorityClassName", "runtimeClassName"] {
        let expected = format!("spec.{field}: it has no effect");
        assert!(reply.warnings().iter().any(|warning| warning.contains(&expected)), "{:?}", reply.warnings());
    }
    let reply = create_pod(&client, "own", json!({"priorityClassName": "system-node-critical", "priority": 7})).await;
    assert_eq!(reply.ok()["spec"]["priority"], 7);
    assert!(reply.warnings()[0].contains("spec.priority: 7 overrides"), "{:?}", reply.warnings());
    server.shut_down().await;
}

// spec: META-09
#[tokio::test]
async fn runtime_class_adds_overhead_and_constraints() {
    let server = Server::start().await;
    let client = server.client();
    let class = async |name, fields| create(&client, RUNTIME_CLASSES, "RuntimeClass", name, fields).await;
    for handler in ["wasmtime", "wasmedge", "wasmer", "spin", "wasmtime-spin-v2", "crun"] {
        let reply = class(handler, json!({"handler": handler})).await;
        assert_eq!((&reply.ok()["handler"], reply.warnings()), (&json!(handler), Vec::new()));
    }
    let warnings = class("gvisor", json!({"handler": "runsc"})).await.warnings();
    assert!(warnings[0].contains("handler: no runtime for"), "{warnings:?}");
    assert_error(&class("none", json!({})).await, 422, "handler: Invalid value");
    let negative = json!({"handler": "spin", "overhead": {"podFixed": {"cpu": -1}}});
    assert_error(&class("negative", negative).await, 422, "overhead.limits[cpu]");
    let changed = client.patch(&format!("{RUNTIME_CLASSES}/spin"), MERGE, &json!({"handler": "crun"})).await;
    assert_error(&changed, 422, "field is immutable");

    let scheduling = json!({"nodeSelector": {"wasm": "yes"}, "tolerations": [{"key": "wasm", "operator": "Exists"}]});
    let fields = json!({"handler": "spin", "overhead": {"podFixed": {"memory": "1Mi"}}, "scheduling": scheduling});
    class("full", fields).await.ok();
    let own = json!({"runtimeClassName": "full", "nodeSelector": {"zone": "a"}, "overhead": {"memory": "1048576"}});
    let reply = create_pod(&client, "web", own).await;
    assert_eq!(reply.warnings(), Vec::<String>::new());
    let spec = &reply.ok()["spec"];
    assert_eq!(spec["overhead"], json!({"memory": "1Mi"}));
    assert_eq!(spec["nodeSelector"], json!({"wasm": "yes", "zone": "a"}));
    assert_eq!(spec["tolerations"], scheduling["tolerations"]);
    for (fields, text) in [
        (json!({"runtimeClassName": "full", "overhead": {"memory": "2Mi"}}), "Overhead doesn't match"),
        (json!({"runtimeClassName": "spin", "overhead": {"memory": "2Mi"}}), "Overhead set without"),
        (json!({"runtimeClassName": "full", "nodeSelector": {"wasm": "no"}}), "conflict: runtimeClass.scheduling"),
    ] {
        assert_error(&create_pod(&client, "x", fields).await, 403, text);
    }
    server.shut_down().await;
}

// spec: META-11
#[tokio::test]
async fn groups_are_validated() {
    let server = Server::start().await;
    let client = server.client();
    let group = async |spec: Value| create(&client, GROUPS, "PodGroup", "g", json!({"spec": spec})).await;
    for (spec, text) in [
        (json!({}), "spec.schedulingPolicy: Invalid value"),
        (json!({"schedulingPolicy": {"basic": {}, "gang": {"minCount": 1}}}), "exactly one of"),
        (json!({"schedulingPolicy": {"gang": {"minCount": -1}}}), "spec.schedulingPolicy.gang.minCount"),
        (json!({"schedulingPolicy": {"basic": {}}, "parentCompositePodGroupName": "p"}), "spec.workloadRef: Required"),
    ] {
        assert_error(&group(spec).await, 422, text);
    }
    let reply = group(json!({"schedulingPolicy": {"gang": {"minCount": 2}}})).await;
    assert!(reply.warnings()[0].contains("GenericWorkload is off"), "{:?}", reply.warnings());
    let basic = json!({"spec": {"schedulingPolicy": {"gang": null, "basic": {}}}});
    assert_error(&client.patch(&format!("{GROUPS}/g"), MERGE, &basic).await, 422, "field is immutable");
    let composite = json!({"spec": {"schedulingPolicy": {"gang": {}}}});
    let reply = create(&client, COMPOSITES, "CompositePodGroup", "c", composite).await;
    assert_error(&reply, 422, "gang.minGroupCount: Required value");
    server.shut_down().await;
}

// spec: META-11
#[tokio::test]
async fn group_versions_share_objects() {
    let server = Server::start().await;
    let client = server.client();
    let mut watch = client.follow(&format!("{ALPHA_GROUPS}?watch=true"), "application/json").await;
    let gang = |count: i32| json!({"spec": {"schedulingPolicy": {"gang": {"minCount": count}}}});
    create(&client, GROUPS, "PodGroup", "g", gang(2)).await.ok();
    let (kind, added) = watch.event().await;
    assert_eq!((kind.as_str(), &added["apiVersion"]), ("ADDED", &json!("scheduling.k8s.io/v1alpha3")));
    assert_eq!(create(&client, ALPHA_GROUPS, "PodGroup", "g", gang(2)).await.error().0, 409);
    client.patch(&format!("{ALPHA_GROUPS}/g"), MERGE, &gang(3)).await.ok();
    let stored = &client.get(GROUPS).await.ok()["items"][0];
    assert_eq!(stored["apiVersion"], "scheduling.k8s.io/v1beta1");
    assert_eq!(stored["spec"]["schedulingPolicy"]["gang"]["minCount"], 3);
    client.delete(&format!("{ALPHA_GROUPS}/g")).await.ok();
    assert_eq!(client.get(&format!("{GROUPS}/g")).await.error().0, 404);
    drop(watch);
    server.shut_down().await;
}

#[tokio::test]
async fn cordoned_node_binds_only_tolerating_pods() {
    let server = Server::start().await;
    let client = server.client();
    client.patch(&format!("/api/v1/nodes/{NODE}"), MERGE, &json!({"spec": {"unschedulable": true}})).await.ok();
    let held = create_pod(&client, "held", json!({})).await.ok();
    assert_eq!(held["spec"]["nodeName"], Value::Null);
    assert_eq!(held["status"]["conditions"][0]["reason"], "Unschedulable");
    let tolerations = json!({"tolerations": [{"key": "node.kubernetes.io/unschedulable", "operator": "Exists"}]});
    assert_eq!(create_pod(&client, "daemon", tolerations).await.ok()["spec"]["nodeName"], NODE);
    server.shut_down().await;
}

// spec: COND-05
#[tokio::test]
async fn put_sets_conditions_message_and_reason() {
    let server = Server::start().await;
    let client = server.client();
    client.post(PODS, &pod("web")).await.ok();
    let path = format!("{PODS}/web/status");
    let running = async || Some(client.get(&path).await.ok()).filter(|pod| pod["status"]["phase"] == "Running");
    let mut pod = until("the pod runs", running).await;
    (pod["status"]["message"], pod["status"]["reason"]) = ("by hand".into(), "Manual".into());
    pod["status"]["conditions"] = json!([{"type": "Ready", "status": "False"}, {"type": "a/b", "status": "True"}]);
    let reply = client.put(&path, &pod).await;
    let status = &reply.ok()["status"];
    assert_eq!(json!([status["message"], status["reason"], reply.warnings()]), json!(["by hand", "Manual", []]));
    for written in pod["status"]["conditions"].as_array().expect("a list") {
        let is_stored = |stored: &Value| stored["type"] == written["type"] && stored["status"] == written["status"];
        assert!(status["conditions"].as_array().expect("a list").iter().any(is_stored), "{status}");
    }
    let invalid = json!({"status": {"conditions": [{"type": "Ready", "status": "Maybe"}]}});
    assert_error(&client.patch(&path, MERGE, &invalid).await, 422, "Unsupported value");
    server.shut_down().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kubectl_applies_and_lists_classes_and_groups() {
    const OBJECTS: &str = "
{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high}, value: 10000, globalDefault: false}
---
{apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: myclass}, handler: spin}
---
{apiVersion: scheduling.k8s.io/v1beta1, kind: PodGroup, metadata: {name: g}, spec: {schedulingPolicy: {basic: {}}}}
";
    for program in husk_prerequisites::kubectl::oldest_and_newest() {
        let server = Server::start().await;
        let kubectl = Kubectl::new(&program, server.address);
        let manifest = format!("---{OBJECTS}");
        for _ in 0..2 {
            kubectl.with_input(&["apply", "-f", "-"], &manifest).await.ok();
        }
        let table = kubectl.run(&["get", "pc,runtimeclasses,podgroups"]).await.ok();
        for cell in ["GLOBAL-DEFAULT", "10000", "system-node-critical", "spin", "Basic"] {
            assert!(table.contains(cell), "{table}");
        }
        server.shut_down().await;
    }
}
