//! Tests for conventions of upstream that clients rely on without documenting them.

use serde_json::{Value, json};

use crate::it::client::MERGE;
use crate::it::server::{NODE, Server, pod};

#[tokio::test]
async fn field_selectors_match_booleans_and_aliases() {
    let server = Server::start().await;
    let client = server.client();
    let count =
        async |query: &str| client.get(&format!("/api/v1/{query}")).await.ok()["items"].as_array().map(Vec::len);
    assert_eq!(count("nodes?fieldSelector=spec.unschedulable=false").await, Some(1));
    client.post("/api/v1/namespaces/default/pods", &pod("web")).await.ok();
    assert_eq!(count(&format!("pods?fieldSelector=spec.hostNetwork=false,spec.host={NODE}")).await, Some(1));
    assert_eq!(count("pods?fieldSelector=spec.hostNetwork=true").await, Some(0));
    client.patch(&format!("/api/v1/nodes/{NODE}"), MERGE, &json!({"spec": {"unschedulable": true}})).await.ok();
    assert_eq!(count("nodes?fieldSelector=spec.unschedulable=false").await, Some(0));
    assert_eq!(count("nodes?fieldSelector=spec.unschedulable=true").await, Some(1));
    let message = async |plural: &str| client.get(&format!("/api/v1/{plural}?fieldSelector=a=b")).await.error().2;
    assert_eq!(message("nodes").await, "field label not supported: a");
    assert!(message("configmaps").await.starts_with("\"a\" is not a known field selector"));
    server.shut_down().await;
}

#[tokio::test]
async fn false_is_case_insensitive() {
    let server = Server::start().await;
    for value in ["False", "FALSE", "0"] {
        assert_eq!(server.client().get(&format!("/api/v1/pods?watch={value}")).await.ok()["kind"], "PodList");
    }
    let mut watch = server.client().follow("/api/v1/nodes?watch=True", "").await;
    assert_eq!(watch.event().await.0, "ADDED");
    server.shut_down().await;
}

#[tokio::test]
async fn kind_defaults_to_that_of_the_path() {
    let server = Server::start().await;
    let client = server.client();
    let maps = "/api/v1/namespaces/kube-public/configmaps";
    let created = client.post(maps, &json!({"metadata": {"name": "m"}})).await.ok();
    assert_eq!((&created["apiVersion"], &created["kind"]), (&json!("v1"), &json!("ConfigMap")));
    let replacement = json!({"kind": "", "metadata": {"name": "m"}, "data": {"a": "1"}});
    assert_eq!(client.put(&format!("{maps}/m"), &replacement).await.ok()["data"]["a"], "1");
    assert_eq!(client.post(maps, &json!({"kind": "Secret", "metadata": {"name": "s"}})).await.code, 400);
    assert_eq!(client.delete("/api/v1/namespaces/kube-public").await.code, 403);
    server.shut_down().await;
}

#[tokio::test]
async fn discovery_lists_each_version_once() {
    let server = Server::start().await;
    let groups = server.client().get("/apis").await.ok()["groups"].take();
    let mut listed: Vec<&Value> = Vec::new();
    for group in groups.as_array().expect("groups") {
        let versions = group["versions"].as_array().expect("versions");
        let is_stable = |version: &Value| version["version"] == "v1" || version["version"] == "v2";
        assert_eq!(is_stable(&group["preferredVersion"]), versions.iter().any(is_stable), "{group}");
        listed.extend(versions.iter().map(|version| &version["groupVersion"]));
    }
    for resource in husk_apiserver::RESOURCES.iter().filter(|resource| !resource.group.is_empty()) {
        assert_eq!(listed.iter().filter(|name| ***name == resource.api_version()).count(), 1, "{resource:?}");
    }
    server.shut_down().await;
}

#[tokio::test]
async fn review_has_no_table() {
    const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";

    let server = Server::start().await;
    for (accept, code) in [(TABLE.to_owned(), 406), (format!("{TABLE},application/json"), 201)] {
        let path = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
        assert_eq!(server.client().send("POST", path, &[("accept", &accept)], "{}").await.code, code);
    }
    server.shut_down().await;
}

#[tokio::test]
async fn host_process_pod_is_accepted_with_a_warning() {
    let server = Server::start().await;
    let mut pod = crate::it::server::pod("windows");
    pod["spec"]["securityContext"] = serde_json::json!({"windowsOptions": {"hostProcess": true}});
    let path = "/api/v1/namespaces/default/pods?dryRun=All";
    assert!(server.client().post(path, &pod).await.error().2.contains("hostNetwork must be true"));

    pod["spec"]["hostNetwork"] = true.into();
    let reply = server.client().post(path, &pod).await;
    assert!(reply.code == 201 && reply.warnings().concat().contains("not a Windows node"), "{reply:?}");
    server.shut_down().await;
}
