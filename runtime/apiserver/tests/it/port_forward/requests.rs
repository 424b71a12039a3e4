//! Requests that are rejected before the upgrade.

use serde_json::json;

use super::{PODS, create_pod, server_with_pod};
use crate::it::server::{Server, pod};

const SPDY: &[(&str, &str)] =
    &[("connection", "Upgrade"), ("upgrade", "SPDY/3.1"), ("x-stream-protocol-version", "portforward.k8s.io")];

fn websocket(protocol: &str) -> [(&str, &str); 5] {
    [
        ("connection", "Upgrade"),
        ("upgrade", "websocket"),
        ("sec-websocket-version", "13"),
        ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
        ("sec-websocket-protocol", protocol),
    ]
}

#[tokio::test]
async fn errors_are_the_same_for_get_and_post() {
    let server = server_with_pod().await;
    let client = server.client();
    create_pod(&server, "done", "true", "Succeeded").await;
    let mut gated = pod("gated");
    gated["spec"]["schedulingGates"] = json!([{"name": "example.com/gate"}]);
    client.post(PODS, &gated).await.ok();
    let too_many = format!("web/portforward?ports=1{}", ",1".repeat(128));
    for (path, origin, code, text) in [
        ("missing/portforward", "http://localhost", 404, "pods \"missing\" not found"),
        ("gated/portforward", "http://localhost", 400, "pod gated does not have a host assigned"),
        ("done/portforward", "http://localhost", 400, "pod is not running. Current status=Succeeded"),
        ("web/portforward?ports=0", "http://localhost", 400, "port \"0\" must be > 0"),
        ("web/portforward?ports=80,65536", "http://localhost", 400, "unable to parse \"65536\" as a port"),
        (&too_many, "http://localhost", 400, "more than 128 ports"),
        ("web/portforward", "http://example.com", 403, "other origins"),
    ] {
        for (method, headers) in [("GET", &websocket("SPDY/3.1+portforward.k8s.io")[..]), ("POST", SPDY)] {
            let headers = [headers, &[("origin", origin)]].concat();
            let (actual, _, message) = client.send(method, &format!("{PODS}/{path}"), &headers, "").await.error();
            assert!(actual == code && message.contains(text), "{method} {path}: {actual} {message}");
        }
    }
}

#[tokio::test]
async fn invalid_upgrades_are_rejected() {
    let server = server_with_pod().await;
    let other_spdy = [SPDY[0], SPDY[1], ("x-stream-protocol-version", "other")];
    for (method, headers, code, text) in [
        ("GET", &[][..], 400, "Upgrade request required"),
        ("GET", &websocket("other"), 400, "no requested subprotocol is supported"),
        ("GET", &websocket("v4.channel.k8s.io"), 400, "query parameter \"port\" is required"),
        ("POST", &SPDY[..2], 400, "X-Stream-Protocol-Version is required"),
        ("POST", &other_spdy, 403, "unable to negotiate protocol"),
        ("PUT", SPDY, 405, ""),
    ] {
        let reply = server.client().send(method, &format!("{PODS}/web/portforward"), headers, "").await;
        let (actual, _, message) = reply.error();
        assert!(actual == code && message.contains(text), "{headers:?}: {actual} {message}");
    }
}

#[tokio::test]
async fn discovery_lists_the_subresource() {
    let resources = Server::start().await.client().get("/api/v1").await.ok();
    let mut resources = resources["resources"].as_array().into_iter().flatten();
    let listed = resources.find(|resource| resource["name"] == "pods/portforward").expect("the subresource");
    assert_eq!(listed["verbs"], json!(["create", "get"]));
}
