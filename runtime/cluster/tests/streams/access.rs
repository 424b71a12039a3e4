//! Authentication, authorization and the limits on connections.

use std::sync::Arc;

use serde_json::json;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio_rustls::rustls::sign::CertifiedKey;

use crate::streams::caller::{Caller, get};
use crate::streams::device::{Device, listen_on_loopback};
use crate::streams::pki::Authority;
use crate::streams::reviews::{Cluster, TOKEN};
use crate::streams::{skip, until, within};

async fn start() -> (Cluster, Device, u16) {
    let cluster = Cluster::start().await;
    let device = Device::direct("n1", cluster.client(cluster.authority.node("n1"))).await;
    let port = device.port().await;
    (cluster, device, port)
}

async fn with_token(port: u16, token: &str, path: &str) -> u16 {
    let header = format!("Bearer {token}");
    Caller::connect(port, None).await.text("GET", path, &[("authorization", &header)]).await.0
}

#[tokio::test]
async fn unknown_callers_get_401() {
    let (cluster, _device, port) = start().await;
    let anonymous = Caller::connect(port, None).await.text("GET", "/healthz", &[]).await;
    assert_eq!(anonymous, (401, "Unauthorized".into()));
    assert_eq!(get(port, &Authority::new().issue("admin", "operators"), "/pods").await.0, 401);
    assert_eq!(get(port, &cluster.authority.issue_until("admin", "operators", 2001), "/pods").await.0, 401);
    assert_eq!(cluster.take_reviews().len(), 0);
    assert_eq!(with_token(port, "wrong", "/pods").await, 401);
}

#[tokio::test]
async fn certificate_needs_its_key() {
    let (cluster, _device, port) = start().await;
    let other_key = cluster.authority.node("n2").certified_key().key.clone();
    let mismatched = CertifiedKey::new(cluster.admin().chain().to_vec(), other_key);
    // With TLS 1.3, the client completes its handshake before the server has checked the signature.
    let mut caller = Caller::try_connect(port, Some(Arc::new(mismatched))).await.expect("a handshake");
    assert!(caller.send("GET", "/pods", &[]).await.is_err());
}

#[tokio::test]
async fn other_nodes_are_forbidden() {
    let (cluster, _device, port) = start().await;
    let mut caller = Caller::connect(port, Some(&cluster.authority.node("n2"))).await;
    let message = "Forbidden (user=system:node:n2, verb=create, resource=nodes, subresource(s)=[proxy])\n";
    assert_eq!(caller.text("POST", "/exec/default/web/main", &[]).await, (403, message.into()));
    let [review] = &cluster.take_reviews()[..] else { panic!("one review") };
    assert_eq!(review["groups"], json!(["system:nodes", "system:authenticated"]));
    let expected =
        json!({"verb": "create", "version": "v1", "resource": "nodes", "subresource": "proxy", "name": "n1"});
    assert_eq!(review["resourceAttributes"], expected);
    assert!(caller.send("GET", "/pods", &[]).await.is_err(), "the connection is closed");
}

#[tokio::test]
async fn metrics_token_opens_only_metrics() {
    let (cluster, device, port) = start().await;
    device.run(device.pod("web")).await;
    assert_eq!(with_token(port, TOKEN, "/metrics/resource").await, 200);
    let [_, review] = &cluster.take_reviews()[..] else { panic!("two reviews") };
    assert_eq!((&review["uid"], &review["extra"]), (&json!("7"), &json!({"k": ["v"]})));
    assert_eq!(with_token(port, TOKEN, "/containerLogs/default/web/main").await, 403);
    assert_eq!(with_token(port, TOKEN, "/pods").await, 403);
    assert_eq!(with_token(port, TOKEN, "/metrics/../containerLogs/default/web/main").await, 404);
}

#[tokio::test]
async fn decisions_expire_like_a_kubelets() {
    let (cluster, _device, port) = start().await;
    let reviews_for = async |path: &str| {
        with_token(port, TOKEN, path).await;
        let reviews = cluster.take_reviews();
        let tokens = reviews.iter().filter(|spec| spec["token"].is_string()).count();
        (tokens, reviews.len() - tokens)
    };
    assert_eq!(reviews_for("/metrics/resource").await, (1, 1));
    assert_eq!(reviews_for("/metrics/resource").await, (0, 0));
    assert_eq!(reviews_for("/exec").await, (0, 1));
    skip(31).await;
    assert_eq!(reviews_for("/exec").await, (0, 1), "a denial lasts 30 seconds");
    skip(90).await;
    assert_eq!(reviews_for("/metrics/resource").await, (1, 0), "a token lasts two minutes");
    skip(180).await;
    assert_eq!(reviews_for("/metrics/resource").await, (1, 1), "a permission lasts five minutes");
}

#[tokio::test]
async fn failed_review_refuses_and_is_not_cached() {
    let (cluster, _device, port) = start().await;
    for _ in 0..2 {
        let (code, message) = get(port, &cluster.authority.issue("unlucky", "operators"), "/exec").await;
        assert!(code == 500 && message.starts_with("Authorization error (user=unlucky"), "{code} {message}");
        assert_eq!(cluster.take_reviews().len(), 3);
    }
}

#[tokio::test]
async fn certificate_files_replace_defaults_and_are_reloaded() {
    let (cluster, clients, dir) = (Cluster::start().await, Authority::new(), tempfile::tempdir().expect("a directory"));
    let (ca_file, tls_file) = (dir.path().join("ca.crt"), dir.path().join("tls.pem"));
    let [first, second] = ["first", "second"].map(|name| cluster.authority.issue(name, "servers"));
    std::fs::write(&ca_file, clients.pem()).expect("a file");
    std::fs::write(&tls_file, first.to_pem()).expect("a file");
    let device = Device::start("n1", cluster.client(cluster.authority.node("n1")), None, |config| {
        listen_on_loopback(config);
        config.client_ca_file = Some(ca_file);
        (config.tls_cert_file, config.tls_private_key_file) = (Some(tls_file.clone()), Some(tls_file.clone()));
    });
    let device = device.await;
    let port = device.port().await;
    assert_eq!(get(port, &clients.issue("admin", "operators"), "/healthz").await, (200, "ok".into()));
    assert_eq!(get(port, &cluster.admin(), "/healthz").await.0, 401);
    for (text, expected) in [("truncated".to_owned(), &first), (second.to_pem(), &second)] {
        std::fs::write(&tls_file, text).expect("a file");
        assert_eq!(Caller::connect(port, None).await.certificate, expected.chain()[0]);
    }
}

#[tokio::test]
async fn idle_connections_lock_nobody_out() {
    let (cluster, _device, port) = start().await;
    let mut authorized = Caller::connect(port, Some(&cluster.admin())).await;
    assert_eq!(authorized.text("GET", "/healthz", &[]).await.0, 200);
    let mut idle = Vec::new();
    for _ in 0..100 {
        idle.push(TcpStream::connect(("127.0.0.1", port)).await.expect("a connection"));
    }
    assert_eq!(get(port, &cluster.admin(), "/healthz").await.0, 200);
    assert_eq!(authorized.text("GET", "/healthz", &[]).await.0, 200);
    assert!(within("the oldest is displaced", idle[0].read_u8()).await.is_err());
    skip(61).await;
    assert!(within("the newest times out", idle[99].read_u8()).await.is_err());
}

#[tokio::test]
async fn sessions_end_with_the_server() {
    let (cluster, device, port) = start().await;
    device.run(device.pod("web")).await;
    let caller = Caller::connect(port, Some(&cluster.admin())).await;
    let mut session = caller.websocket("/portForward/default/web", "SPDY/3.1+portforward.k8s.io").await;
    drop(device);
    // The connection may end with or without a TLS alert.
    let _ = within("the session ends", session.read_to_end(&mut Vec::new())).await;
}

#[tokio::test]
async fn upgraded_connections_count_against_the_limit() {
    let (cluster, device, port) = start().await;
    device.run(device.pod("web")).await;
    let (admin, mut sessions) = (cluster.admin(), Vec::new());
    for _ in 0..128 {
        let caller = Caller::connect(port, Some(&admin)).await;
        sessions.push(caller.websocket("/attach/default/web/main?output=1", "v5.channel.k8s.io").await);
    }
    assert_eq!(get(port, &admin, "/healthz").await.0, 429);
    sessions.pop();
    until("a place is free", async || (get(port, &admin, "/healthz").await.0 == 200).then_some(())).await;
}
