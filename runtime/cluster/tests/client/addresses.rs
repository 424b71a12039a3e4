//! The choice among several addresses of the API server.

use std::time::Duration;

use husk_cluster::{CertificateManager, Client, JoinConfig};
use husk_control_plane::Link;
use husk_util::AddressBook;
use serde_json::json;

use crate::client::server::{Server, soon};

/// Returns the client of a node that has joined at `url`, and its further addresses.
fn joined(server: &Server, url: &str) -> (Client, AddressBook) {
    let dir = tempfile::tempdir().expect("a directory");
    let mut config = JoinConfig::new("a", dir.path());
    let user = server.authority.issue("system:node:a", &["system:nodes"], None);
    let path = config.kubeconfig.insert(dir.path().join("kubelet.conf"));
    std::fs::write(path, server.authority.kubeconfig(url, &user)).expect("written");

    let addresses = config.uplink.addresses.clone();
    (CertificateManager::new(config).client(), addresses)
}

/// Performs a request, and returns the port that has served it.
async fn serving_port(server: &mut Server, client: &Client) -> u16 {
    let respond = async { server.next().await.respond(200, &[], &json!({})) };
    tokio::join!(client.get("/a"), respond).0.expect("a response");
    client.server().expect("a server").port
}

#[tokio::test]
async fn list_precedes_the_kubeconfig_and_can_change() {
    let mut server = Server::start().await;
    let foreign = Server::start().await;
    let [listed, own, fallback] = [(); 3].map(|()| Link::to(server.link.port()));
    let (client, addresses) = joined(&server, &own.server());
    addresses.set_fallbacks(vec![fallback.server()]);
    assert_eq!(serving_port(&mut server, &client).await, own.port());

    addresses.set_servers(vec!["not a URL".into(), foreign.link.server(), listed.server()]);
    for link in [&listed, &own, &fallback] {
        client.disconnect();
        assert_eq!(serving_port(&mut server, &client).await, link.port());
        link.cut();
    }
    assert!(foreign.is_idle());
}

#[tokio::test]
async fn hung_handshake_is_waited_for_once() {
    let mut server = Server::start().await;
    let hung = Link::to(server.link.port());
    hung.silence();
    let (client, addresses) = joined(&server, &server.link.server());
    addresses.set_servers(vec![hung.server()]);

    for _ in 0..2 {
        assert_eq!(serving_port(&mut server, &client).await, server.link.port());
        client.disconnect();
    }
    assert_eq!(hung.connections(), 1);
}

#[tokio::test]
async fn server_that_hangs_after_the_handshake_is_left() {
    let mut server = Server::start().await;
    let first = Link::to(server.link.port());
    let (client, addresses) = joined(&server, &server.link.server());
    addresses.set_servers(vec![first.server()]);
    assert_eq!(serving_port(&mut server, &client).await, first.port());

    first.silence();
    soon(client.with_timeout(Duration::from_secs(1)).get("/a")).await.expect_err("silence");
    assert_eq!(serving_port(&mut server, &client).await, server.link.port());
}

#[tokio::test]
async fn server_that_fails_its_first_request_is_tried_last() {
    for code in [401, 503] {
        let mut server = Server::start().await;
        let first = Link::to(server.link.port());
        let (client, addresses) = joined(&server, &server.link.server());
        addresses.set_servers(vec![first.server()]);

        let respond = async { server.next().await.respond(code, &[], &json!({})) };
        tokio::join!(client.get("/a"), respond).0.expect_err("a failure");
        client.disconnect();

        // This exceeds the first delay between dials.
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(serving_port(&mut server, &client).await, server.link.port());
    }
}
