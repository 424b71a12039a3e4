//! The scale subresource.

use serde_json::json;

use super::{create, web, workload, yaml};
use crate::it::client::{APPLY, JSON_PATCH, MERGE, STRATEGIC};
use crate::it::server::Server;

#[tokio::test]
async fn every_write_changes_only_the_replicas() {
    let server = Server::start().await;
    let client = server.client();
    for kind in ["Deployment", "ReplicaSet", "StatefulSet", "ReplicationController"] {
        let (mut created, path) = (create(&client, kind, "").await, web(kind) + "/scale");
        let mut scale = client.get(&path).await.ok();
        assert_eq!((&scale["apiVersion"], &scale["kind"]), (&json!("autoscaling/v1"), &json!("Scale")));
        assert_eq!(scale["status"], json!({"replicas": 0, "selector": "app=web"}), "{kind}");
        scale["spec"] = json!({});
        assert_eq!(client.put(&path, &scale).await.ok()["spec"], json!({}));
        let patches = [
            (MERGE, yaml("spec: {replicas: 2}")),
            (STRATEGIC, yaml("spec: {replicas: 3}, metadata: {labels: {a: b}}")),
            (JSON_PATCH, json!([{"op": "replace", "path": "/spec/replicas", "value": 4}])),
            (APPLY, yaml("apiVersion: autoscaling/v1, kind: Scale, spec: {replicas: 5}")),
        ];
        for (replicas, (media_type, patch)) in (2..).zip(patches) {
            let force = if media_type == APPLY { "&force=true" } else { "" };
            let scale = client.patch(&format!("{path}?fieldManager=test{force}"), media_type, &patch).await.ok();
            assert_eq!(scale["spec"]["replicas"], replicas, "{kind} {media_type}");
        }
        let scaled = client.get(&web(kind)).await.ok();
        created["spec"]["replicas"] = 5.into();
        assert_eq!((&scaled["spec"], &scaled["metadata"]["generation"]), (&created["spec"], &json!(6)));
        assert_eq!(scaled["metadata"]["labels"], created["metadata"]["labels"]);
    }
}

#[tokio::test]
async fn rejected_writes_change_nothing() {
    let server = Server::start().await;
    let client = server.client();
    let path = web("Deployment") + "/scale";
    assert_eq!(client.get(&path).await.error().2, "deployments.apps \"web\" not found");
    let applied = yaml("apiVersion: autoscaling/v1, kind: Scale, spec: {replicas: 5}");
    assert_eq!(client.patch(&format!("{path}?fieldManager=b"), APPLY, &applied).await.code, 404);
    let deployment = workload("Deployment", "spec: {replicas: 2}");
    let created = client.patch(&(web("Deployment") + "?fieldManager=a"), APPLY, &deployment).await.ok();
    assert_eq!(client.patch(&format!("{path}?fieldManager=b"), APPLY, &applied).await.code, 409);
    let (_, _, message) = client.patch(&path, MERGE, &yaml("spec: {replicas: -1}")).await.error();
    assert!(message.starts_with("Scale.autoscaling \"web\" is invalid: spec.replicas: Invalid value"), "{message}");
    let table = [
        ("spec: {replicas: many}", 422),
        ("spec: {replicas: 4294967296}", 422),
        ("metadata: {name: other}", 400),
        ("metadata: {resourceVersion: '1'}, spec: {replicas: 3}", 409),
        ("metadata: {uid: other}, spec: {replicas: 3}", 409),
    ];
    for (patch, code) in table {
        assert_eq!(client.patch(&path, MERGE, &yaml(patch)).await.code, code, "{patch}");
    }
    assert_eq!(client.put(&path, &deployment).await.code, 400);
    assert_eq!(client.delete(&path).await.code, 405);
    let dry = client.patch(&format!("{path}?dryRun=All"), MERGE, &yaml("spec: {replicas: 3}")).await.ok();
    assert_eq!(dry["spec"]["replicas"], 3);
    assert_eq!(client.get(&web("Deployment")).await.ok(), created);
}
