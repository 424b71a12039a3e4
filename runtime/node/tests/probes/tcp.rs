//! Tests for TCP probes.

use std::net::Ipv4Addr;

use husk_test_support::ports;
use tokio::net::TcpListener;

use crate::probes::node::{EVERY_SECOND, Node};

// spec: PROBE-12
#[tokio::test(flavor = "multi_thread")]
async fn probe_succeeds_if_the_port_is_open() {
    let open = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
    let (port, closed) = (open.local_addr().expect("bound").port(), ports::reserve_address());
    // The server closes every connection immediately.
    tokio::spawn(async move { while open.accept().await.is_ok() {} });
    let mut node = Node::start();
    let probe = |port: u16| format!("readinessProbe: {{{EVERY_SECOND}, tcpSocket: {{host: 127.0.0.1, port: {port}}}}}");
    let pod = node.apply("tcp", &[("open", probe(port)), ("closed", probe(closed.port()))]);
    node.wait_until_ready(&pod, "open").await;
    let message = node.wait_for_event(&pod, "closed", "Unhealthy").await;
    assert_eq!(message, format!("Readiness probe failed: dial tcp {closed}: connect: connection refused"));
    assert!(!node.had_event(&pod, "open", "Unhealthy") && !node.was_ready(&pod, "closed"));
    node.shutdown().await;
}
