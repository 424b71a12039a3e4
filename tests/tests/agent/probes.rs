//! Probes over every protocol, against servers in the test process instead of the agent.

use std::net::{Ipv4Addr, SocketAddr};

use husk_test_support::husk::container;
use husk_test_support::ports;
use husk_test_support::probe_servers::{HealthService, Protocol, Server};
use husk_test_support::world::World;
use hyper::Version;
use serde_json::{Value, json};
use tonic_health::ServingStatus;

fn get(server: SocketAddr, path: &str, more: &[(&str, &str)]) -> Value {
    let mut get = json!({"host": "127.0.0.1", "port": server.port(), "path": path});
    more.iter().for_each(|(name, value)| get[name] = (*value).into());
    json!({"httpGet": get})
}

fn tcp(port: u16) -> Value {
    json!({"tcpSocket": {"host": "127.0.0.1", "port": port}})
}

/// Creates a pod with this readiness probe. Each probe gets its own pod, because events are rate-limited per pod
/// (NODE-02) and a probe that runs every second emits many.
fn create(world: &World, name: &str, mut action: Value) {
    action["periodSeconds"] = 1.into();
    // A gRPC probe that cannot connect fails only at its timeout.
    action["timeoutSeconds"] = if action["grpc"].is_null() { 60 } else { 5 }.into();

    let container = json!({
        "name": "app", "image": "busybox", "imagePullPolicy": "IfNotPresent", "command": ["sleep", "1h"], "readinessProbe": action,
    });
    world.create(name, &json!({"terminationGracePeriodSeconds": 1, "containers": [container]}));
}

fn wait_for_readiness(world: &mut World, name: &str, is_ready: bool) {
    world.pod_until(name, |pod| container(&pod["status"], "app")["ready"] == is_ready);
}

const HTTPS: (&str, &str) = ("scheme", "HTTPS");
const HTTP2: (&str, &str) = ("protocol", "HTTP2");

// spec: PROBE-09, PROBE-10, PROBE-11, PROBE-12
#[tokio::test(flavor = "multi_thread")]
async fn http_https_and_tcp_probes() {
    let (http1, http2) = (Server::start(Protocol::Http1).await, Server::start(Protocol::Http2).await);
    let http1_tls = Server::start(Protocol::Tls(&["http/1.1"])).await;
    let http2_tls = Server::start(Protocol::Tls(&["h2"])).await;
    let closed = ports::reserve();
    // The test server responds with the status code in the path. `/to/CODE/URL` redirects to the URL.
    let hop = format!("/to/307/https://{}/202", http2_tls.address);
    let mut world = World::new(&[]);
    let healthy = [
        ("http1", get(http1.address, "/200", &[])),
        ("http2", get(http2.address, "/204", &[HTTP2])),
        ("https1", get(http1_tls.address, "/399", &[HTTPS])),
        ("https2", get(http2_tls.address, "/201", &[HTTPS])),
        ("redirected", get(http1.address, &hop, &[])),
        ("away", get(http1.address, "/to/302/http://elsewhere.example/500", &[])),
        ("tcp", tcp(http1.address.port())),
    ];
    let unhealthy = [
        ("http1-ill", get(http1.address, "/503", &[]), "HTTP probe failed with statuscode: 503"),
        ("http2-ill", get(http2.address, "/400", &[HTTP2]), "HTTP probe failed with statuscode: 400"),
        ("https-ill", get(http2_tls.address, "/500", &[HTTPS]), "HTTP probe failed with statuscode: 500"),
        ("no-tls", get(http1.address, "/200", &[HTTPS]), "server gave HTTP response to HTTPS client"),
        ("no-http2", get(http1.address, "/200", &[HTTP2]), "Readiness probe failed: Get "),
        ("nobody", tcp(closed), "connect: connection refused"),
    ];
    for (name, action) in healthy
        .iter()
        .map(|(name, action)| (name, action))
        .chain(unhealthy.iter().map(|(name, action, _)| (name, action)))
    {
        create(&world, name, action.clone());
    }
    for (name, _) in &healthy {
        wait_for_readiness(&mut world, name, true);
    }
    for (name, _, message) in &unhealthy {
        world.event(name, "Unhealthy", message);
        wait_for_readiness(&mut world, name, false);
    }
    world.event("away", "ProbeWarning", "Readiness probe warning: Probe terminated redirects");
    for (server, version) in [
        (&http1, Version::HTTP_11),
        (&http2, Version::HTTP_2),
        (&http1_tls, Version::HTTP_11),
        (&http2_tls, Version::HTTP_2),
    ] {
        let seen = server.seen();
        assert!(seen.iter().all(|request| request.version == version), "{seen:?}");
    }
    // The pod becomes unready when the server stops, and ready when it returns.
    let address = http2.address;
    drop(http2);
    world.event("http2", "Unhealthy", "connect: connection refused");
    wait_for_readiness(&mut world, "http2", false);
    let _again = Server::start_at(address, Protocol::Http2).await;
    wait_for_readiness(&mut world, "http2", true);
}

// spec: PROBE-12
#[tokio::test(flavor = "multi_thread")]
async fn grpc_with_and_without_tls() {
    let plain = ports::reserve();
    let tls = ports::reserve();
    let mut world = World::new(&[]);
    let grpc = |port: u16, more: &[(&str, &str)]| {
        let mut grpc = json!({"port": port});
        more.iter().for_each(|(name, value)| grpc[name] = (*value).into());
        json!({"grpc": grpc})
    };
    let mut servers = Vec::new();
    for (name, action, port, protocol) in [
        ("whole", grpc(plain, &[]), plain, Protocol::Http2),
        ("part", grpc(plain, &[("service", "part")]), plain, Protocol::Http2),
        ("ill", grpc(plain, &[("service", "ill")]), plain, Protocol::Http2),
        ("tls", grpc(tls, &[("mode", "TLS")]), tls, Protocol::Tls(&["h2"])),
        ("needs-tls", grpc(tls, &[]), tls, Protocol::Tls(&["h2"])),
    ] {
        create(&world, name, action);
        // A gRPC probe always connects to the pod's IP, so the server listens there.
        let pod = world.pod_until(name, |pod| pod["status"]["podIP"].is_string());
        let ip: Ipv4Addr = pod["status"]["podIP"].as_str().and_then(|ip| ip.parse().ok()).expect("an address");
        let (server, reporter) = HealthService::start((ip, port).into(), protocol).await;
        reporter.set_service_status("part", ServingStatus::Serving).await;
        reporter.set_service_status("ill", ServingStatus::NotServing).await;
        servers.push((server, reporter));
    }
    for healthy in ["whole", "part", "tls"] {
        wait_for_readiness(&mut world, healthy, true);
    }
    world.event("ill", "Unhealthy", "service unhealthy (responded with \"NOT_SERVING\")");
    world.event("needs-tls", "Unhealthy", "timeout: failed to connect service");
    for unhealthy in ["ill", "needs-tls"] {
        wait_for_readiness(&mut world, unhealthy, false);
    }
    for (_, reporter) in &servers {
        reporter.set_service_status("part", ServingStatus::NotServing).await;
        reporter.set_service_status("ill", ServingStatus::Serving).await;
    }
    wait_for_readiness(&mut world, "part", false);
    wait_for_readiness(&mut world, "ill", true);
}
