//! Tests of the registry, called in process without a server.

use std::sync::Arc;

use husk_api::RawObject;
use husk_apiserver::{
    DeleteOptions, Memory, NodeInfo, ObjectRef, Objects, PODS, Registry, Resource, SECRETS, Strategy, WriteOptions,
};
use serde_json::{Value, json};

async fn registry() -> Registry {
    let node = NodeInfo { node_name: "edge-7".into(), ..NodeInfo::default() };
    let registry = Registry::new(Objects::new(Arc::new(Memory::default())), node);
    registry.create_default_namespaces().await.expect("created");
    registry
}

fn raw(value: Value) -> RawObject {
    RawObject { value, repeated: Vec::new() }
}

fn pod(containers: Value) -> RawObject {
    raw(json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": {"containers": containers}}))
}

fn app() -> Value {
    json!([{"name": "app", "image": "app:1"}])
}

#[tokio::test]
async fn create_defaults_and_validates() {
    let (registry, options) = (registry().await, WriteOptions::default());
    let create = async |namespace, pod| registry.create(ObjectRef::new(&PODS, namespace, ""), pod, &options).await;
    assert_eq!(create("default", pod(json!([]))).await.expect_err("no container").reason, "Invalid");
    assert_eq!(create("missing", pod(app())).await.expect_err("no namespace").reason, "NotFound");

    let written = create("default", pod(app())).await.expect("valid");
    assert!(written.is_created && written.object["metadata"]["uid"].is_string());
    assert_eq!(written.object["spec"]["restartPolicy"], "Always");
    assert_eq!(create("default", pod(app())).await.expect_err("exists").reason, "AlreadyExists");
}

#[tokio::test]
async fn update_rejects_immutable_fields_and_stale_versions() {
    let (registry, options) = (registry().await, WriteOptions::default());
    let web = ObjectRef::new(&PODS, "default", "web");
    let created = registry.create(web, pod(app()), &options).await.expect("valid").object;
    let with = |field: &str, value: &str| {
        let mut pod = (*created).clone();
        pod["spec"]["containers"][0][field] = value.into();
        raw(pod)
    };
    assert_eq!(registry.update(web, with("name", "other"), &options).await.expect_err("immutable").reason, "Invalid");
    let updated = registry.update(web, with("image", "app:2"), &options).await.expect("mutable");
    assert_eq!(updated.object["metadata"]["generation"], 2);
    assert_eq!(registry.update(web, with("image", "app:3"), &options).await.expect_err("stale").reason, "Conflict");
}

#[tokio::test]
async fn delete_honours_the_grace_period() {
    let registry = registry().await;
    let web = ObjectRef::new(&PODS, "default", "web");
    registry.create(web, pod(app()), &WriteOptions::default()).await.expect("valid");
    let graceful = registry.delete(web, &DeleteOptions::default()).await.expect("marked");
    assert!(!graceful.is_gone);
    assert_eq!(graceful.object["metadata"]["deletionGracePeriodSeconds"], 30);

    let now = DeleteOptions { grace_period_seconds: Some(0), ..DeleteOptions::default() };
    assert!(registry.delete(web, &now).await.expect("removed").is_gone);
    assert_eq!(registry.delete(web, &now).await.expect_err("gone").reason, "NotFound");
}

#[tokio::test]
async fn propagation_has_no_effect_without_a_collector() {
    let registry = Registry::new(Objects::new(Arc::new(Memory::default())), NodeInfo::default());
    registry.create_default_namespaces().await.expect("created");
    let target = ObjectRef::new(&husk_apiserver::CONFIG_MAPS, "default", "settings");
    for policy in ["Foreground", "Orphan"] {
        let value = serde_json::json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}});
        let object = husk_api::RawObject { value, repeated: Vec::new() };
        registry.create(target, object, &Default::default()).await.expect("created");
        let options = husk_apiserver::DeleteOptions { propagation_policy: Some(policy.into()), ..Default::default() };
        assert!(registry.delete(target, &options).await.expect("deleted").is_gone, "{policy}");
    }
}

#[tokio::test]
async fn apply_sets_its_time_only_if_it_changes_the_object() {
    const LONG_AGO: &str = "2001-01-01T00:00:00Z";
    let registry = registry().await;
    let options = WriteOptions { field_manager: Some("m".into()), ..WriteOptions::default() };
    // `stringData` is not stored, so the applied value always differs from the stored one.
    let apply = async |value: &str| {
        let secret = json!({"stringData": {"key": value}});
        let written = registry.server_side_apply(ObjectRef::new(&SECRETS, "default", "s"), secret, &options).await;
        written.expect("applied").object["metadata"]["managedFields"][0]["time"].clone()
    };
    apply("1").await;
    let backdate = |secret: &mut Value| {
        secret["metadata"]["managedFields"][0]["time"] = LONG_AGO.into();
        true
    };
    registry.objects().update(&SECRETS.key("default", "s"), backdate).await.expect("written");

    assert_eq!(apply("1").await, LONG_AGO);
    assert!(apply("2").await.as_str() > Some(LONG_AGO));
}

/// The registry takes a shorter path for `PODS`. A copy of that resource gets the separate steps of the strategy.
#[tokio::test]
async fn new_pod_matches_its_strategy() {
    static STEPWISE: Resource = Resource { strategy: Strategy { ..PODS.strategy }, ..PODS };

    let registry = registry().await;
    let limits = json!({"limits": {"cpu": 0.5, "memory": "1024Ki"}});
    for container in [
        json!({"name": "app", "image": "app"}),
        json!({"name": "app", "image": "app", "resources": limits, "args": [], "workingDir": "", "bogus": 1}),
        json!({"name": "app", "image": "app", "resources": {"requests": {"cpu": "1n"}}, "ports": [{"containerPort": 1}]}),
        json!({"name": "app", "image": "app", "readinessProbe": {"httpGet": {"port": 1, "protocol": "HTTP2"}}}),
        json!({"name": "", "env": [{"name": ""}]}),
    ] {
        for field_manager in [None, Some("kubectl".to_owned())] {
            let options = WriteOptions { field_manager, dry_run: true, ..WriteOptions::default() };
            let create = async |resource: &'static Resource| {
                let written =
                    registry.create(ObjectRef::new(resource, "default", ""), pod(json!([container])), &options).await;
                written.map(|written| {
                    let parts = ["/spec", "/status", "/metadata/generation", "/metadata/managedFields/0/fieldsV1"];
                    (parts.map(|part| written.object.pointer(part).cloned()), written.warnings)
                })
            };
            assert_eq!(create(&PODS).await, create(&STEPWISE).await, "{container}");
        }
    }
}
