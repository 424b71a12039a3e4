//! Probes of servers that listen on localhost only.

use husk_test_support::site::{Site, pod, service};
use husk_test_support::world::{is_ready, restarts};
use serde_json::json;

const TCP: &str = "tcpSocket: {port: web}, periodSeconds: 1, timeoutSeconds: 60";

/// Returns a pod that listens on port 8080 of `address`, with further fields of its spec, its port and its container.
fn server(name: &str, address: &str, spec: &str, port: &str, probes: &str) -> String {
    let container = format!(
        "image: busybox, command: [nc, -lk, -s, '{address}', -p, '8080'], {probes}, \
         ports: [{{name: web, containerPort: 8080, {port}}}]"
    );
    pod(name, name, spec, &container)
}

#[test]
fn readiness_follows_the_service() {
    let Some(mut site) = Site::start("") else { return };
    let probes = format!(
        "readinessProbe: {{{TCP}}}, livenessProbe: {{{TCP}, failureThreshold: 1}}, startupProbe: {{{TCP}, failureThreshold: 180}}"
    );
    site.run("app", &server("app", "127.0.0.1", "", "", &probes));
    for kind in ["Startup", "Liveness", "Readiness"] {
        site.event("app", "ProbeWarning", &format!("{kind} probe warning: TCP port 8080 listens on localhost only"));
    }

    site.apply(&service("front", "selector: {app: app}, ports: [{port: 80, targetPort: web}]"));
    site.event("app", "Unhealthy", "localhost only, so Service front cannot reach it; listen on 0.0.0.0");
    site.pod_until("app", |pod| !is_ready(pod));

    site.send("DELETE", "/api/v1/namespaces/default/services/front", &json!({})).ok();
    assert_eq!(restarts(&site.pod_until("app", is_ready)), 0);
}

#[test]
fn published_port_fails_readiness_with_the_cause() {
    let Some(mut site) = Site::start("") else { return };
    let cases = [
        ("tcp", "::1", "", "hostPort: 7001", "tcpSocket: {port: 8080}"),
        ("http", "127.0.0.1", "", "hostPort: 7002", "httpGet: {port: web}"),
        ("grpc", "127.0.0.1", "", "hostPort: 7003", "grpc: {port: 8080}"),
        ("host", "127.0.0.1", "hostNetwork: true", "", "tcpSocket: {port: 8080}"),
    ];

    for (name, address, spec, port, handler) in cases {
        site.apply(&server(name, address, spec, port, &format!("readinessProbe: {{{handler}, periodSeconds: 2}}")));
    }
    for (name, ..) in cases {
        site.event(name, "Unhealthy", "TCP port 8080 listens on localhost only");
        assert!(!is_ready(&site.pod(name).expect("a pod")), "{name}");
    }
}
