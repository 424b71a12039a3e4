//! Tests for HTTP probes and hooks: protocol versions, TLS, redirects, and named hosts and ports.

use husk_test_support::ports;
use husk_test_support::probe_servers::{Protocol, Server};
use hyper::Version;

use crate::probes::node::{EVERY_SECOND, Node};

/// Returns a readiness probe with a period of one second.
fn probe(action: &str) -> String {
    format!("readinessProbe: {{{EVERY_SECOND}, {action}}}")
}

const HTTP2: &str = ", protocol: HTTP2";
const HTTPS: &str = ", scheme: HTTPS";

// spec: PROBE-11
#[tokio::test(flavor = "multi_thread")]
async fn cleartext_http2_is_used_when_requested() {
    let (new, old) = (Server::start(Protocol::Http2).await, Server::start(Protocol::Http1).await);
    let own = ", protocol: HTTP2, httpHeaders: [{name: Host, value: me}, {name: X-A, value: '1'}, \
               {name: X-A, value: '2'}, {name: Accept, value: ''}, {name: Connection, value: close}]";
    let mut node = Node::start();
    let containers = [
        ("well", probe(&new.get("/204", HTTP2))),
        ("ill", probe(&new.get("/503", HTTP2))),
        ("own", probe(&new.get("/299", own))),
        ("hop", probe(&new.get("/to/302//201", HTTP2))),
        ("old", probe(&old.get("/200", HTTP2))),
        ("not-asked-for", probe(&new.get("/200", ""))),
    ];
    let pod = node.apply("http2", &containers);
    for healthy in ["well", "own", "hop"] {
        node.wait_until_ready(&pod, healthy).await;
        assert!(!node.had_event(&pod, healthy, "Unhealthy") && !node.had_event(&pod, healthy, "ProbeWarning"));
    }
    let ill = node.wait_for_event(&pod, "ill", "Unhealthy").await;
    assert_eq!(ill, "Readiness probe failed: HTTP probe failed with statuscode: 503");
    for unhealthy in ["old", "not-asked-for"] {
        let message = node.wait_for_event(&pod, unhealthy, "Unhealthy").await;
        assert!(message.starts_with("Readiness probe failed: Get \"http://127.0.0.1:"), "{message}");
    }
    let seen = new.seen();
    assert!(seen.iter().all(|request| request.version == Version::HTTP_2), "{seen:?}");
    let request_for = |path: &str| seen.iter().find(|request| request.path == path).expect("asked for").clone();
    let plain = request_for("/204");
    assert_eq!(plain.host, new.address.to_string());
    let has = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    assert!(plain.headers.contains(&has("accept", "*/*")));
    assert!(plain.headers.iter().any(|(name, value)| name == "user-agent" && value.starts_with("kube-probe/")));
    let own = request_for("/299");
    assert_eq!(own.host, "me");
    assert!(own.headers.contains(&has("x-a", "1")) && own.headers.contains(&has("x-a", "2")));
    assert!(own.headers.iter().all(|(name, _)| name != "accept" && name != "host" && name != "connection"));
    node.shutdown().await;
}

// spec: PROBE-09
#[tokio::test(flavor = "multi_thread")]
async fn tls_server_selects_the_http_version() {
    let both = Server::start(Protocol::Tls(&["http/1.1", "h2"])).await;
    let old = Server::start(Protocol::Tls(&["http/1.1"])).await;
    let silent = Server::start(Protocol::Tls(&[])).await;
    let mut node = Node::start();
    let hook = format!("lifecycle: {{postStart: {{{}}}}}", both.get("/500", HTTPS));
    let containers = [
        ("both", format!("{}, {hook}", probe(&both.get("/200", HTTPS)))),
        ("old", probe(&old.get("/200", HTTPS))),
        ("silent", probe(&silent.get("/200", HTTPS))),
    ];
    let pod = node.apply("tls", &containers);
    for (name, _) in &containers {
        node.wait_until_ready(&pod, name).await;
    }
    // The server selects the protocol from the client's offer. rustls picks the first match in the server's list.
    for (server, version) in [(&both, Version::HTTP_11), (&old, Version::HTTP_11), (&silent, Version::HTTP_11)] {
        assert!(server.seen().iter().all(|request| request.version == version), "{:?}", server.seen());
    }
    let new = Server::start(Protocol::Tls(&["h2", "http/1.1"])).await;
    let hook = format!("lifecycle: {{postStart: {{{}}}}}", new.get("/500", HTTPS));
    let pod = node.apply("tls-http2", &[("new", format!("{}, {hook}", probe(&new.get("/200", HTTPS))))]);
    node.wait_until_ready(&pod, "new").await;
    assert!(new.seen().iter().all(|request| request.version == Version::HTTP_2), "{:?}", new.seen());
    node.shutdown().await;
}

// spec: HOOK-03
#[tokio::test(flavor = "multi_thread")]
async fn hook_succeeds_regardless_of_response_status() {
    let server = Server::start(Protocol::Http2).await;
    let mut node = Node::start();
    let hook = |path: &str| format!("lifecycle: {{postStart: {{{}}}}}", server.get(path, HTTP2));
    let paths = ["/404", "/500", "/to/302/http://elsewhere.example/"];
    let names = ["missing", "broken", "away"];
    let containers: Vec<_> = names.into_iter().zip(paths.map(hook)).collect();
    let pod = node.apply("hooks", &containers);
    for name in names {
        node.wait_until_ready(&pod, name).await;
        assert!(!node.had_event(&pod, name, "FailedPostStartHook"));
    }
    let mut paths_seen: Vec<_> = server.seen().into_iter().map(|request| request.path).collect();
    paths_seen.sort();
    assert_eq!(paths_seen, ["/404", "/500", "/to/302/http://elsewhere.example/"]);
    let agent = |(name, value): &(String, String)| name == "user-agent" && value.starts_with("kube-lifecycle/");
    assert!(server.seen().iter().all(|request| request.headers.iter().any(agent)));
    node.shutdown().await;
}

// spec: PROBE-10
#[tokio::test(flavor = "multi_thread")]
async fn redirects_are_followed_only_on_the_same_host() {
    let (plain, secure) = (Server::start(Protocol::Http1).await, Server::start(Protocol::Tls(&["h2"])).await);
    let mut node = Node::start();
    let there = format!("/to/307/https://{}/200", secure.address);
    let ill = format!("/to/308/https://{}/500", secure.address);
    let by_name = format!("/to/301/http://localhost:{}/200", plain.address.port());
    let nowhere = format!("/to/301/http://{}/200", ports::reserve_address());
    let containers = [
        ("there", probe(&plain.get(&there, ""))),
        ("ill", probe(&plain.get(&ill, ""))),
        ("by-name", probe(&plain.get(&by_name, ""))),
        ("nowhere", probe(&plain.get(&nowhere, ""))),
        ("no-location", probe(&plain.get("/302", ""))),
    ];
    let pod = node.apply("redirects", &containers);
    node.wait_until_ready(&pod, "there").await;
    assert!(!node.had_event(&pod, "there", "ProbeWarning"));
    assert!(node.wait_for_event(&pod, "ill", "Unhealthy").await.ends_with("statuscode: 500"));
    assert!(node.wait_for_event(&pod, "nowhere", "Unhealthy").await.ends_with("connect: connection refused"));
    // `localhost` is the same machine, but a probe compares only host names.
    for warned in ["by-name", "no-location"] {
        let message = node.wait_for_event(&pod, warned, "ProbeWarning").await;
        assert_eq!(message, "Readiness probe warning: Probe terminated redirects, Response body: said");
        node.wait_until_ready(&pod, warned).await;
    }
    node.shutdown().await;
}

// spec: PROBE-09
#[tokio::test(flavor = "multi_thread")]
async fn named_host_and_port_are_resolved() {
    let server = Server::start(Protocol::Http1).await;
    let port = server.address.port();
    let ports = format!("ports: [{{name: web, containerPort: {port}}}]");
    let mut node = Node::start();
    let get = |host: &str, port: &str| {
        let get = format!("httpGet: {{host: {host}, port: {port}, path: /200}}");
        format!("{ports}, {}", probe(&get))
    };
    // A label of more than 63 octets cannot be encoded (RFC 1035), so the lookup fails without sending a query.
    let unknown = format!("{}.invalid", "x".repeat(64));
    let containers = [
        ("named", get("localhost", "web")),
        ("unknown-host", get(&unknown, "web")),
        ("unknown-port", get("127.0.0.1", "ftp")),
    ];
    let pod = node.apply("names", &containers);
    node.wait_until_ready(&pod, "named").await;
    assert!(server.seen().iter().all(|request| request.host == format!("localhost:{port}")), "{:?}", server.seen());
    let message = node.wait_for_event(&pod, "unknown-host", "Unhealthy").await;
    assert!(message.contains(&format!(": dial tcp: lookup {unknown}: ")), "{message}");
    // A probe that cannot be run yields an unknown state, not a failure.
    let message = node.wait_for_event(&pod, "unknown-port", "Unhealthy").await;
    let beginning = "Readiness probe errored and resulted in unknown state: ";
    assert!(message.starts_with(beginning) && message.contains("`ftp`"), "{message}");
    node.shutdown().await;
}
