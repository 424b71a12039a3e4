//! Tests for gRPC probes. They always target the pod's own address, so the test servers listen there.

use std::net::{Ipv4Addr, SocketAddr};

use husk_test_support::ports;
use husk_test_support::probe_servers::{HealthService, Protocol, Server};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tonic_health::ServingStatus;

use crate::probes::node::Node;

fn probe(action: &str) -> String {
    format!("readinessProbe: {{periodSeconds: 1, grpc: {{{action}}}}}")
}

// spec: PROBE-12
#[tokio::test(flavor = "multi_thread")]
async fn probe_checks_named_service_or_whole_server() {
    let healthy_port = ports::reserve();
    let tls_port = ports::reserve();
    let closed_port = ports::reserve();
    let no_alpn_port = ports::reserve();

    let mut node = Node::start();
    let containers = [
        ("whole", probe(&format!("port: {healthy_port}"))),
        ("plain", probe(&format!("port: {healthy_port}, mode: Plaintext"))),
        ("part", probe(&format!("port: {healthy_port}, service: part"))),
        ("ill", probe(&format!("port: {healthy_port}, service: ill"))),
        ("missing", probe(&format!("port: {healthy_port}, service: missing"))),
        ("nobody", probe(&format!("port: {closed_port}"))),
        ("tls", probe(&format!("port: {tls_port}, mode: TLS"))),
        ("needs-tls", probe(&format!("port: {tls_port}"))),
        ("has-no-tls", probe(&format!("port: {healthy_port}, mode: TLS"))),
        ("says-no-http2", probe(&format!("port: {no_alpn_port}, mode: TLS"))),
    ];
    let pod = node.apply("grpc", &containers);
    let ip = node.wait_for_address(&pod).await;
    let at = |port: u16| SocketAddr::from((ip, port));
    let (_healthy, reporter) = HealthService::start(at(healthy_port), Protocol::Http2).await;
    reporter.set_service_status("part", ServingStatus::Serving).await;
    reporter.set_service_status("ill", ServingStatus::NotServing).await;
    let (_tls, _) = HealthService::start(at(tls_port), Protocol::Tls(&["h2"])).await;
    let (_undecided, _) = HealthService::start(at(no_alpn_port), Protocol::Tls(&[])).await;
    for healthy in ["whole", "plain", "part", "tls"] {
        node.wait_until_ready(&pod, healthy).await;
    }
    // The first probes may have run before the servers started.
    let cant_connect = |port: u16| {
        format!(
            "Readiness probe failed: timeout: failed to connect service \"{}\" within 1s: context deadline exceeded",
            at(port)
        )
    };
    for (name, port) in [
        ("nobody", closed_port),
        ("needs-tls", tls_port),
        ("has-no-tls", healthy_port),
        ("says-no-http2", no_alpn_port),
    ] {
        assert_eq!(node.wait_for_event(&pod, name, "Unhealthy").await, cant_connect(port), "{name}");
    }
    let ill = "Readiness probe failed: service unhealthy (responded with \"NOT_SERVING\")";
    node.wait_for_unhealthy(&pod, "ill", ill).await;
    let missing = "Readiness probe failed: error: health rpc probe failed: rpc error: code = NotFound desc = ";
    node.wait_for_unhealthy(&pod, "missing", missing).await;
    for unhealthy in ["ill", "missing", "nobody", "needs-tls", "has-no-tls", "says-no-http2"] {
        assert!(!node.was_ready(&pod, unhealthy), "{unhealthy}");
    }
    // The probe follows the status that the service reports.
    reporter.set_service_status("ill", ServingStatus::Serving).await;
    node.wait_until_ready(&pod, "ill").await;
    node.shutdown().await;
}

// spec: PROBE-12
#[tokio::test(flavor = "multi_thread")]
async fn non_grpc_server_fails_the_probe() {
    let healthy_port = ports::reserve();
    let http1_port = ports::reserve();
    let silent_port = ports::reserve();
    let slow_port = ports::reserve();

    let mut node = Node::start();
    let containers = [
        ("old", probe(&format!("port: {http1_port}"))),
        ("silent", probe(&format!("port: {silent_port}"))),
        ("slow", probe(&format!("port: {slow_port}"))),
        ("other", probe(&format!("port: {healthy_port}"))),
    ];
    let pod = node.apply("no-grpc", &containers);
    let ip = node.wait_for_address(&pod).await;
    let answers = |port: u16, greeting: &'static [u8]| serve_greeting(ip, port, greeting);
    answers(http1_port, b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\nContent-Length: 0\r\n\r\n").await;
    answers(silent_port, b"").await;
    // An empty SETTINGS frame and nothing else.
    answers(slow_port, &[0, 0, 0, 4, 0, 0, 0, 0, 0]).await;
    let other = Server::start_at((ip, healthy_port).into(), Protocol::Http2).await;
    let cant_connect = |port: u16| {
        let at = SocketAddr::from((ip, port));
        format!(
            "Readiness probe failed: timeout: failed to connect service \"{at}\" within 1s: context deadline exceeded"
        )
    };
    node.wait_for_unhealthy(&pod, "old", &cant_connect(http1_port)).await;
    node.wait_for_unhealthy(&pod, "silent", &cant_connect(silent_port)).await;
    let slow = "Readiness probe failed: timeout: health rpc did not complete within 1s";
    node.wait_for_unhealthy(&pod, "slow", slow).await;
    let other_message = "Readiness probe failed: error: this server does not implement the grpc health protocol \
                      (grpc.health.v1.Health): unexpected HTTP status code received from server: 404 (Not Found); \
                      malformed header: missing HTTP content-type";
    node.wait_for_unhealthy(&pod, "other", other_message).await;
    let seen = other.seen();
    assert!(seen.iter().all(|request| request.path == "/grpc.health.v1.Health/Check"), "{seen:?}");
    assert!(seen.iter().all(|request| request.host == format!("{ip}:{healthy_port}")), "{seen:?}");
    let header = |name: &str, beginning: &str| {
        let is_match = |(n, value): &(String, String)| n == name && value.starts_with(beginning);
        seen.iter().all(|request| request.headers.iter().any(is_match))
    };
    assert!(header("user-agent", "kube-probe/") && header("te", "trailers"), "{seen:?}");
    assert!(header("content-type", "application/grpc") && header("grpc-timeout", "1"), "{seen:?}");
    node.shutdown().await;
}

// spec: PROBE-12
#[tokio::test(flavor = "multi_thread")]
async fn connection_is_retried_within_the_timeout() {
    let late_port = ports::reserve();

    let mut node = Node::start();
    // After the initial delay, every failed probe causes an event.
    let timing = "initialDelaySeconds: 1, periodSeconds: 1000, timeoutSeconds: 100";
    let once = format!("readinessProbe: {{{timing}, grpc: {{port: {late_port}}}}}");
    let pod = node.apply("late", &[("app", once)]);
    let at = SocketAddr::from((node.wait_for_address(&pod).await, late_port));
    let listener = TcpListener::bind(at).await.expect("a free port");
    // Drop one connection attempt, which is not necessarily the first.
    drop(listener.accept().await.expect("an attempt"));
    drop(listener);
    let (_server, _) = HealthService::start(at, Protocol::Http2).await;
    node.wait_until_ready(&pod, "app").await;
    assert!(!node.had_event(&pod, "app", "Unhealthy"));
    node.shutdown().await;
}

/// Starts a server that sends `greeting` on every connection and nothing else.
async fn serve_greeting(ip: Ipv4Addr, port: u16, greeting: &'static [u8]) {
    let listener = TcpListener::bind((ip, port)).await.expect("a free port");
    tokio::spawn(async move {
        let mut kept = Vec::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.write_all(greeting).await;
            kept.push(stream);
        }
    });
}
