//! Hanging probes do not delay other probes, and end with their containers (PROBE-14).

use std::net::Ipv4Addr;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};

use crate::probes::node::{EVERY_SECOND, Node};

/// A probe count above the concurrency limit.
const MANY: usize = 100;

// spec: PROBE-14
#[tokio::test(flavor = "multi_thread")]
async fn hanging_probes_block_no_others_and_end_with_container() {
    let (black_hole, healthy) = (listener().await, listener().await);
    let port = |listener: &TcpListener| listener.local_addr().expect("bound").port();
    let hangs =
        format!("readinessProbe: {{timeoutSeconds: 3600, httpGet: {{host: 127.0.0.1, port: {}}}}}", port(&black_hole));
    let mut node = Node::start();
    let names: Vec<_> = (0..MANY).map(|number| format!("c{number}")).collect();
    let containers: Vec<_> = names.iter().map(|name| (&**name, hangs.clone())).collect();
    let hanging = node.apply("hanging", &containers);
    // All probes connect and then wait for a response.
    let mut connections = Vec::new();
    while connections.len() < MANY {
        connections.push(black_hole.accept().await.expect("a probe").0);
    }
    let probe = format!("{{{EVERY_SECOND}, tcpSocket: {{host: 127.0.0.1, port: {}}}}}", port(&healthy));
    let served = node.apply("served", &[("app", format!("readinessProbe: {probe}, livenessProbe: {probe}"))]);
    tokio::spawn(async move { while healthy.accept().await.is_ok() {} });
    node.wait_until_ready(&served, "app").await;
    assert!(!node.had_event(&hanging, "c0", "Unhealthy"));
    node.delete(&hanging).await;
    for probe in &mut connections {
        wait_for_close(probe).await;
    }
    assert!(!node.had_event(&served, "app", "Unhealthy"));
    node.shutdown().await;
}

// spec: PROBE-14
#[tokio::test(flavor = "multi_thread")]
async fn timed_out_probe_closes_its_connection() {
    let black_hole = listener().await;
    let at = format!("host: 127.0.0.1, port: {}", black_hole.local_addr().expect("bound").port());
    let mut node = Node::start();
    let probe = |action: &str| format!("readinessProbe: {{periodSeconds: 1, httpGet: {{{at}{action}}}}}");
    let containers = [("http1", probe("")), ("http2", probe(", protocol: HTTP2")), ("tls", probe(", scheme: HTTPS"))];
    let pod = node.apply("late", &containers);
    for (name, _) in &containers {
        let message = node.wait_for_event(&pod, name, "Unhealthy").await;
        assert!(message.ends_with("context deadline exceeded (Client.Timeout exceeded while awaiting headers)"));
    }
    for _ in 0..3 * containers.len() {
        wait_for_close(&mut black_hole.accept().await.expect("a probe").0).await;
    }
    node.shutdown().await;
}

async fn listener() -> TcpListener {
    TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port")
}

/// Reads until the peer closes the connection.
async fn wait_for_close(stream: &mut TcpStream) {
    let read = async { while stream.read(&mut [0; 1024]).await.is_ok_and(|read| read > 0) {} };
    tokio::time::timeout(Duration::from_secs(120), read).await.expect("the probe ends");
}
