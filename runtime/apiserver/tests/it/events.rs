//! Tests for `events.k8s.io`.

use serde_json::{Value, json};

use crate::it::client::MERGE;
use crate::it::server::Server;

const CORE: &str = "/api/v1/namespaces/default/events";
const V1: &str = "/apis/events.k8s.io/v1/namespaces/default/events";

fn event(name: &str) -> Value {
    json!({
        "apiVersion": "events.k8s.io/v1", "kind": "Event", "metadata": {"name": name},
        "eventTime": "2026-01-01T00:00:00.000001Z", "type": "Normal", "action": "Read", "reason": "Measured",
        "reportingController": "example.com/sensor", "reportingInstance": "one", "note": "21 degrees",
        "regarding": {"kind": "Pod", "namespace": "default", "name": "web"},
    })
}

#[tokio::test]
async fn both_groups_serve_the_same_events() {
    let server = Server::start().await;
    let client = server.client();
    let mut watch = client.follow(&format!("{V1}?watch=true&fieldSelector=regarding.name=web"), "").await;
    let created = client.post(V1, &event("new")).await.ok();
    assert_eq!(watch.event().await, ("ADDED".into(), created.clone()));
    let core = client.get(&format!("{CORE}/new")).await.ok();
    assert_eq!((&core["apiVersion"], &core["message"]), (&json!("v1"), &created["note"]));
    assert_eq!((&core["involvedObject"], &core["note"]), (&created["regarding"], &Value::Null));
    let by_source = client.get(&format!("{CORE}?fieldSelector=source=example.com/sensor")).await.ok();
    assert_eq!(by_source["items"], json!([core]));

    client.patch(&format!("{CORE}/new"), MERGE, &json!({"count": 3})).await.ok();
    assert_eq!(watch.event().await.1["deprecatedCount"], 3);
    let series = json!({"series": {"count": 2, "lastObservedTime": "2026-01-01T00:00:01.000000Z"}});
    let patched = client.patch(&format!("{V1}/new"), MERGE, &series).await.ok();
    assert_eq!(client.get(V1).await.ok()["items"], json!([patched]));
    let table = client.get_as(V1, "application/json;as=Table;v=v1;g=meta.k8s.io").await.ok();
    assert_eq!(table["rows"][0]["cells"][3], "pod/web");
    client.delete(&format!("{V1}/new")).await.ok();
    assert_eq!(client.get(&format!("{CORE}/new")).await.code, 404);
    server.shut_down().await;
}

#[tokio::test]
async fn new_events_are_validated_strictly() {
    let server = Server::start().await;
    let client = server.client();
    for (field, value, code, text) in [
        ("eventTime", Value::Null, 422, "eventTime: Required value"),
        ("type", json!("Odd"), 422, "has invalid value: Odd"),
        ("deprecatedCount", json!(1), 422, "needs to be unset"),
        ("note", json!("x".repeat(1025)), 422, "can have at most 1024 characters"),
        ("note", json!(5), 400, "note"),
        ("message", json!("core"), 400, "unknown field \"message\""),
    ] {
        let mut invalid = event("bad");
        invalid[field] = value;
        let (found, _, message) = client.post(&format!("{V1}?fieldValidation=Strict"), &invalid).await.error();
        assert!(found == code && message.contains(text), "{field}: {found} {message}");
    }
    client.post(V1, &event("new")).await.ok();
    let (_, _, message) = client.patch(&format!("{V1}/new"), MERGE, &json!({"note": "other"})).await.error();
    assert!(message.contains("field is immutable"), "{message}");
    server.shut_down().await;
}
