//! Responses in protobuf, and the return to JSON. The messages are so short that all their bytes are ASCII.

use husk_cluster::{WatchEvent, Watcher};
use serde_json::json;
use tokio::sync::mpsc;

use crate::client::server::{Server, soon};

const PROTOBUF: &[(&str, &str)] = &[("content-type", "application/vnd.kubernetes.protobuf;stream=watch")];

fn with_length(prefix: &str, content: &str) -> String {
    format!("{prefix}{}{content}", char::from(u8::try_from(content.len()).expect("a short message")))
}

fn field(number: u8, content: &str) -> String {
    with_length(&char::from((number << 3) | 2).to_string(), content)
}

fn object(kind: &str, content: &str) -> String {
    format!("k8s\0{}{}", field(1, &[field(1, "v1"), field(2, kind)].concat()), field(2, content))
}

/// Returns the event of a pod that has a value in a field of a later Kubernetes version.
fn event(unknown: &str) -> String {
    let pod = object("Pod", &[field(1, &field(6, "2")), field(15, unknown)].concat());
    with_length("\0\0\0", &[field(1, "ADDED"), field(2, &field(1, &pod))].concat())
}

#[tokio::test]
async fn unknown_field_is_read_again_as_json() {
    let mut server = Server::start().await;
    let mut watcher = Watcher::new(server.client(), "/api/v1/pods", "").compact();
    let (sender, mut events) = mpsc::unbounded_channel();
    tokio::spawn(async move { while sender.send(watcher.next().await).is_ok() {} });
    let list = json!({"kind": "PodList", "metadata": {"resourceVersion": "1"}, "items": []});
    server.next().await.respond(200, &[], &list);
    assert_eq!(soon(events.recv()).await, Some(WatchEvent::Listed(Vec::new())));

    let watch = server.next().await;
    assert!(watch.accept.contains("protobuf"));
    let stream = watch.stream(200, PROTOBUF);
    for part in [event(""), event("new")].concat().as_bytes().chunks(3) {
        stream.send(String::from_utf8_lossy(part).into_owned()).expect("open");
    }
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"resourceVersion": "2"}});
    assert_eq!(soon(events.recv()).await, Some(WatchEvent::Applied(pod)));
    assert!(matches!(soon(events.recv()).await, Some(WatchEvent::Failed(error)) if error.is_transient()));

    server.next().await.respond(200, &[], &list);
    assert_eq!(server.next().await.accept, "application/json");
}

#[tokio::test]
async fn status_keeps_its_message() {
    let mut server = Server::start().await;
    let client = server.client().metadata_only();
    let respond = async { server.next().await.stream(403, PROTOBUF).send(object("Status", &field(3, "denied"))) };
    assert_eq!(tokio::join!(client.get("/a"), respond).0.expect_err("forbidden").to_string(), "denied (403)");
}
