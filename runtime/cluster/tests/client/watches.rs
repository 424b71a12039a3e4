//! Listing and watching.

use std::time::Duration;

use husk_cluster::{WatchEvent, Watcher};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use crate::client::server::{Server, soon};

const LIST: &str = "/api/v1/pods?fieldSelector=spec.nodeName%3Dn&limit=250";

fn pod(version: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a", "resourceVersion": version}})
}

fn list(version: &str, items: &[Value]) -> Value {
    json!({"apiVersion": "v1", "kind": "PodList", "metadata": {"resourceVersion": version}, "items": items})
}

fn line(kind: &str, object: &Value) -> String {
    format!("{}\n", json!({"type": kind, "object": object}))
}

/// A server, and the events of a watcher whose calls are cancelled all the time.
struct Fixture {
    server: Server,
    events: mpsc::UnboundedReceiver<WatchEvent>,
}

impl Fixture {
    async fn new(metered: bool) -> Self {
        let (server, (sender, events)) = (Server::start().await, mpsc::unbounded_channel());
        let mut watcher = Watcher::new(server.client(), "/api/v1/pods", "spec.nodeName=n").metered(metered);
        tokio::spawn(async move {
            while !sender.is_closed() {
                if let Ok(event) = tokio::time::timeout(Duration::from_millis(5), watcher.next()).await {
                    let _ = sender.send(event);
                }
            }
        });
        Self { server, events }
    }

    async fn event(&mut self) -> WatchEvent {
        soon(self.events.recv()).await.expect("the watcher is running")
    }

    async fn expect_list(&mut self, version: &str) {
        let request = self.server.next().await;
        assert_eq!(request.target, LIST);
        request.respond(200, &[], &list(version, &[pod(version)]));
        assert_eq!(self.event().await, WatchEvent::Listed(vec![pod(version)]));
    }

    async fn expect_watch(&mut self, version: &str) -> mpsc::UnboundedSender<String> {
        let request = self.server.next().await;
        assert!(request.target.contains(&format!("&watch=true&resourceVersion={version}&")), "{}", request.target);
        request.stream(200, &[])
    }

    async fn expect_failure(&mut self) {
        let event = self.event().await;
        assert!(matches!(event, WatchEvent::Failed(_)), "{event:?}");
    }
}

#[tokio::test]
async fn watch_resumes_from_last_version() {
    let mut fixture = Fixture::new(false).await;
    fixture.expect_list("1").await;
    let stream = fixture.expect_watch("1").await;
    let text = line("MODIFIED", &pod("2")) + &line("DELETED", &pod("3")) + &line("BOOKMARK", &pod("9")) + "{\"type";
    for part in text.as_bytes().chunks(70) {
        stream.send(String::from_utf8_lossy(part).into_owned()).expect("open");
    }
    drop(stream);
    assert_eq!(fixture.event().await, WatchEvent::Applied(pod("2")));
    assert_eq!(fixture.event().await, WatchEvent::Deleted(pod("3")));
    fixture.expect_watch("9").await;
}

#[tokio::test]
async fn gone_leads_to_a_list() {
    let mut fixture = Fixture::new(false).await;
    let gone = json!({"kind": "Status", "code": 410});
    fixture.expect_list("1").await;
    fixture.expect_watch("1").await.send(line("ERROR", &gone)).expect("open");
    fixture.expect_list("5").await;
    fixture.server.next().await.respond(410, &[], &gone);
    fixture.expect_list("8").await;
}

#[tokio::test]
async fn new_connection_leads_to_a_list() {
    let mut fixture = Fixture::new(false).await;
    fixture.expect_list("900").await;
    let stream = fixture.expect_watch("900").await;
    stream.send(line("ADDED", &pod("901"))).expect("open");
    fixture.event().await;
    fixture.server.link.cut();
    fixture.server.link.restore();
    fixture.expect_failure().await;
    // A rebuilt cluster has lower versions.
    fixture.expect_list("7").await;
    fixture.expect_watch("7").await;
}

#[tokio::test]
async fn throttled_watch_resumes_without_a_list() {
    let mut fixture = Fixture::new(false).await;
    fixture.expect_list("1").await;
    fixture.server.next().await.respond(429, &[("retry-after", "1")], &json!({}));
    fixture.expect_failure().await;
    fixture.expect_watch("1").await;
}

#[tokio::test]
async fn only_complete_lists_are_reported() {
    let mut fixture = Fixture::new(false).await;
    let mut first = list("4", &[json!({"metadata": {"name": "a", "resourceVersion": "2", "managedFields": [{}]}})]);
    first["metadata"]["continue"] = "a/b".into();
    for (code, second) in [(410, json!({})), (200, list("4", &[pod("3")]))] {
        fixture.server.next().await.respond(200, &[], &first);
        let request = fixture.server.next().await;
        assert_eq!(request.target, format!("{LIST}&continue=a%2Fb"));
        request.respond(code, &[], &second);
    }
    assert_eq!(fixture.event().await, WatchEvent::Listed(vec![pod("2"), pod("3")]));
}

#[tokio::test]
async fn malformed_list_is_not_an_empty_list() {
    let without_items = json!({"kind": "PodList", "metadata": {"resourceVersion": "1"}});
    for body in [json!({}), json!("<html>"), without_items, list("", &[]), list("1", &[json!(7)])] {
        let mut fixture = Fixture::new(false).await;
        fixture.server.next().await.respond(200, &[], &body);
        fixture.expect_failure().await;
    }
}

#[tokio::test]
async fn malformed_event_leads_to_a_list() {
    for text in ["nonsense\n".into(), "7\n".into(), line("ADDED", &json!([])), line("MOVED", &pod("2"))] {
        let mut fixture = Fixture::new(false).await;
        fixture.expect_list("1").await;
        fixture.expect_watch("1").await.send(text).expect("open");
        fixture.expect_failure().await;
        fixture.expect_list("5").await;
    }
}

#[tokio::test]
async fn metered_watch_is_long_and_has_no_bookmarks() {
    let mut fixture = Fixture::new(true).await;
    fixture.expect_list("1").await;
    let target = fixture.server.next().await.target;
    let seconds = target.split_once("&timeoutSeconds=").and_then(|(_, rest)| rest.parse::<u32>().ok());
    assert!(seconds.is_some_and(|seconds| seconds >= 3600) && !target.contains("Bookmarks"), "{target}");
}
