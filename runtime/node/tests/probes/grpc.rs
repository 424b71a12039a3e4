//! Tests for gRPC probes. They always target the pod's own address, so the test servers listen there.

use std::net::{Ipv4Addr, SocketAddr};

use husk_test_support::probe_servers::{HealthService, Protocol, Server};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tonic_health::ServingStatus;

use crate::probes::node::Node;

// Below the ephemeral range, in which another test may listen on all addresses.
const HEALTHY: u16 = 15_051;
const TLS: u16 = 15_052;
const HTTP1: u16 = 15_053;
const SILENT: u16 = 15_054;
const SLOW: u16 = 15_055;
const CLOSED: u16 = 15_056;
const NO_ALPN: u16 = 15_057;
const LATE: u16 = 15_058;

fn probe(action: &str) -> String {
    format!("readinessProbe: {{periodSeconds: 1, grpc: {{{action}}}}}")
}

// spec: PROBE-12
#[tokio::test(flavor = "multi_thread")]
async fn probe_checks_named_service_or_whole_server() {
    let mut node = Node::start();
    let containers = [
        ("whole", probe(&format!("port: {HEALTHY}"))),
        ("plain", probe(&format!("port: {HEALTHY}, mode: Plaintext"))),
        ("part", probe(&format!("port: {HEALTHY}, service: part"))),
        ("ill", probe(&format!("port: {HEALTHY}, service: ill"))),
        ("missing", probe(&format!("port: {HEALTHY}, service: missing"))),
        ("nobody", probe(&format!("port: {CLOSED}"))),
        ("tls", probe(&format!("port: {TLS}, mode: TLS"))),
        ("needs-tls", probe(&format!("port: {TLS}"))),
        ("has-no-tls", probe(&format!("port: {HEALTHY}, mode: TLS"))),
        ("says-no-http2", probe(&format!("port: {NO_ALPN}, mode: TLS"))),
    ];
    let pod = node.apply("grpc", &containers);
    let ip = node.wait_for_address(&pod).await;
    let at = |port: u16| SocketAddr::from((ip, port));
    let (_healthy, reporter) = HealthService::start(at(HEALTHY), Protocol::Http2).await;
    reporter.set_service_status("part", ServingStatus::Serving).await;
    reporter.set_service_status("ill", ServingStatus::NotServing).await;
    let (_tls, _) = HealthService::start(at(TLS), Protocol::Tls(&["h2"])).await;
    let (_undecided, _) = HealthService::start(at(NO_ALPN), Protocol::Tls(&[])).await;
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
    for (name, port) in [("nobody", CLOSED), ("needs-tls", TLS), ("has-no-tls", HEALTHY), ("says-no-http2", NO_ALPN)] {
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
    let mut node = Node::start();
    let containers = [
        ("old", probe(&format!("port: {HTTP1}"))),
        ("silent", probe(&format!("port: {SILENT}"))),
        ("slow", probe(&format!("port: {SLOW}"))),
        ("other", probe(&format!("port: {HEALTHY}"))),
    ];
    let pod = node.apply("no-grpc", &containers);
    let ip = node.wait_for_address(&pod).await;
    let answers = |port: u16, greeting: &'static [u8]| serve_greeting(ip, port, greeting);
    answers(HTTP1, b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\nContent-Length: 0\r\n\r\n").await;
    answers(SILENT, b"").await;
    // An empty SETTINGS frame and nothing else.
    answers(SLOW, &[0, 0, 0, 4, 0, 0, 0, 0, 0]).await;
    let other = Server::start_at((ip, HEALTHY).into(), Protocol::Http2).await;
    let cant_connect = |port: u16| {
        let at = SocketAddr::from((ip, port));
        format!(
            "Readiness probe failed: timeout: failed to connect service \"{at}\" within 1s: context deadline exceeded"
        )
    };
    node.wait_for_unhealthy(&pod, "old", &cant_connect(HTTP1)).await;
    node.wait_for_unhealthy(&pod, "silent", &cant_connect(SILENT)).await;
    let slow = "Readiness probe failed: timeout: health rpc did not complete within 1s";
    node.wait_for_unhealthy(&pod, "slow", slow).await;
    let other_message = "Readiness probe failed: error: this server does not implement the grpc health protocol \
                      (grpc.health.v1.Health): unexpected HTTP status code received from server: 404 (Not Found); \
                      malformed header: missing HTTP content-type";
    node.wait_for_unhealthy(&pod, "other", other_message).await;
    let seen = other.seen();
    assert!(seen.iter().all(|request| request.path == "/grpc.health.v1.Health/Check"), "{seen:?}");
    assert!(seen.iter().all(|request| request.host == format!("{ip}:{HEALTHY}")), "{seen:?}");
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
    let mut node = Node::start();
    // The long period allows only one probe.
    let once = format!("readinessProbe: {{periodSeconds: 1000, timeoutSeconds: 100, grpc: {{port: {LATE}}}}}");
    let pod = node.apply("late", &[("app", once)]);
    let at = SocketAddr::from((node.wait_for_address(&pod).await, LATE));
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
