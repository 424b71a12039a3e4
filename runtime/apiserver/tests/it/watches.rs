//! Watches: initial events, changes and expired revisions.

use husk_apiserver::Memory;
use serde_json::{Value, json};

use crate::it::client::{Client, MERGE};
use crate::it::server::Server;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";

async fn create_config_map(client: &Client, name: &str, tier: &str) -> Value {
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "labels": {"tier": tier}}});
    client.post(MAPS, &map).await.ok()
}

fn type_and_name((kind, object): (String, Value)) -> (String, String) {
    (kind, object["metadata"]["name"].as_str().unwrap_or_default().to_owned())
}

fn event(kind: &str, name: &str) -> (String, String) {
    (kind.into(), name.into())
}

#[tokio::test]
async fn watch_resumes_from_list_revision() {
    let server = Server::start().await;
    let client = server.client();
    create_config_map(&client, "a", "1").await;
    let version = client.get(MAPS).await.ok()["metadata"]["resourceVersion"].as_str().expect("a version").to_owned();
    create_config_map(&client, "b", "1").await;
    let mut watch = client.follow(&format!("{MAPS}?watch=true&resourceVersion={version}"), "").await;
    assert_eq!(type_and_name(watch.event().await), event("ADDED", "b"));
    client.patch(&format!("{MAPS}/a"), MERGE, &json!({"data": {"k": "v"}})).await.ok();
    assert_eq!(type_and_name(watch.event().await), event("MODIFIED", "a"));
    client.delete(&format!("{MAPS}/b")).await.ok();
    let (kind, object) = watch.event().await;
    assert_eq!(kind, "DELETED");
    // A watch resumed from this revision has no gaps or duplicates.
    let version = object["metadata"]["resourceVersion"].as_str().expect("a version").to_owned();
    let mut next = client.follow(&format!("{MAPS}?watch=true&resourceVersion={version}"), "").await;
    create_config_map(&client, "c", "1").await;
    assert_eq!(type_and_name(next.event().await), event("ADDED", "c"));
    assert_eq!(type_and_name(watch.event().await), event("ADDED", "c"));
    server.shut_down().await;
    assert_eq!(watch.next().await, None, "it ends with the server");
}

#[tokio::test]
async fn watch_without_version_sends_initial_objects() {
    let server = Server::start().await;
    let client = server.client();
    create_config_map(&client, "a", "1").await;
    create_config_map(&client, "b", "2").await;
    for query in ["", "&resourceVersion=0", "&resourceVersion="] {
        let mut watch = client.follow(&format!("{MAPS}?watch=1{query}"), "").await;
        assert_eq!(type_and_name(watch.event().await), event("ADDED", "a"), "{query}");
        assert_eq!(type_and_name(watch.event().await), event("ADDED", "b"), "{query}");
    }
    let streamed = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
    let mut watch = client.follow(&format!("{MAPS}?watch=true&{streamed}"), "").await;
    assert_eq!(type_and_name(watch.event().await), event("ADDED", "a"));
    assert_eq!(type_and_name(watch.event().await), event("ADDED", "b"));
    let (kind, bookmark) = watch.event().await;
    assert_eq!((kind.as_str(), &bookmark["kind"]), ("BOOKMARK", &json!("ConfigMap")));
    assert_eq!(bookmark["metadata"]["annotations"]["k8s.io/initial-events-end"], "true");
    assert_eq!(client.get(&format!("{MAPS}?watch=true&sendInitialEvents=true")).await.error().0, 422);
    server.shut_down().await;
}

// spec: POD-12
#[tokio::test]
async fn object_leaving_selection_is_reported_deleted() {
    let server = Server::start().await;
    let client = server.client();
    create_config_map(&client, "a", "1").await;
    let mut by_label = client.follow(&format!("{MAPS}?watch=true&labelSelector=tier%3D1"), "").await;
    let mut by_name = client.follow(&format!("{MAPS}?watch=true&fieldSelector=metadata.name%3Db"), "").await;
    assert_eq!(type_and_name(by_label.event().await), event("ADDED", "a"));
    create_config_map(&client, "b", "2").await;
    assert_eq!(type_and_name(by_name.event().await), event("ADDED", "b"));
    client.patch(&format!("{MAPS}/a"), MERGE, &json!({"metadata": {"labels": {"tier": "2"}}})).await.ok();
    let (kind, object) = by_label.event().await;
    assert_eq!((kind.as_str(), &object["metadata"]["labels"]["tier"]), ("DELETED", &json!("1")));
    client.patch(&format!("{MAPS}/b"), MERGE, &json!({"metadata": {"labels": {"tier": "1"}}})).await.ok();
    assert_eq!(type_and_name(by_label.event().await), event("ADDED", "b"));
    server.shut_down().await;
}

#[tokio::test]
async fn a_table_is_watched_row_by_row() {
    let server = Server::start().await;
    let client = server.client();
    create_config_map(&client, "a", "1").await;
    let mut watch = client.follow(&format!("{MAPS}?watch=true"), TABLE).await;
    create_config_map(&client, "b", "1").await;
    let (_, first) = watch.event().await;
    assert_eq!((&first["kind"], &first["rows"][0]["cells"][0]), (&json!("Table"), &json!("a")));
    assert!(first["columnDefinitions"].is_array());
    let (_, second) = watch.event().await;
    assert_eq!((&second["rows"][0]["cells"][0], &second["columnDefinitions"]), (&json!("b"), &Value::Null));
    server.shut_down().await;
}

#[tokio::test]
async fn expired_and_future_revisions_are_rejected() {
    let server = Server::with(Memory::new(4)).await;
    let client = server.client();
    let first = create_config_map(&client, "a", "1").await["metadata"]["resourceVersion"]
        .as_str()
        .expect("a version")
        .to_owned();
    for n in 0..8 {
        create_config_map(&client, &format!("b{n}"), "1").await;
    }
    let mut watch = client.follow(&format!("{MAPS}?watch=true&resourceVersion={first}"), "").await;
    let (kind, status) = watch.event().await;
    assert_eq!((kind.as_str(), &status["code"], &status["reason"]), ("ERROR", &json!(410), &json!("Expired")));
    assert_eq!(watch.next().await, None);
    for path in [format!("{MAPS}?watch=true&resourceVersion=99999"), format!("{MAPS}?resourceVersion=99999")] {
        assert_eq!(client.get(&path).await.error().0, 504, "{path}");
    }
    assert_eq!(client.get(&format!("{MAPS}?watch=true&resourceVersion=x")).await.error().0, 400);
    let exact = format!("{MAPS}?resourceVersion={first}&resourceVersionMatch=Exact");
    assert_eq!(client.get(&exact).await.error().0, 410);
    server.shut_down().await;
}

#[tokio::test]
async fn watch_ends_after_its_timeout() {
    let server = Server::start().await;
    let client = server.client();
    let mut watch = client.follow(&format!("{MAPS}?watch=true&timeoutSeconds=1&allowWatchBookmarks=true"), "").await;
    assert_eq!(watch.event().await.0, "BOOKMARK");
    assert_eq!(watch.next().await, None);
    server.shut_down().await;
}

#[tokio::test]
async fn many_watchers_receive_the_same_event() {
    let server = Server::start().await;
    let client = server.client();
    let mut watches = Vec::new();
    for _ in 0..200 {
        watches.push(client.follow(&format!("{MAPS}?watch=true"), "").await);
    }
    create_config_map(&client, "a", "1").await;
    for watch in &mut watches {
        assert_eq!(type_and_name(watch.event().await), event("ADDED", "a"));
    }
    server.shut_down().await;
}
