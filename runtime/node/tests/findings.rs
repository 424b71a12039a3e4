//! Tests of the kubelet's findings about real guests.

use std::net::TcpListener;
use std::time::Duration;

use husk_api::k8s::Pod;
use husk_node::FindingKind;
use serde_json::json;

use crate::volumes::Fixture;

#[tokio::test(flavor = "multi_thread")]
async fn only_the_container_that_connects_uses_tls() {
    // The server never answers, so no handshake succeeds.
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = server.local_addr().expect("an address").port();

    let container =
        |name: &str, script: &str| json!({"name": name, "image": "busybox", "command": ["sh", "-c", script]});
    let declaration = format!("[{{host: 127.0.0.1, port: {port}, ca: node}}]");
    let pod = json!({
        "metadata": {"name": "tls", "namespace": "default", "uid": "u-1", "annotations": {"husk.dev/tls": declaration}},
        "spec": {"terminationGracePeriodSeconds": 1, "containers": [
            container("client", &format!("nc 127.0.0.1 {port}; sleep 1000")),
            container("other", "echo husk.dev/duties: idle=ok; sleep 1000"),
        ]},
    });
    let mut pod: Pod = serde_json::from_value(pod).expect("a pod");
    husk_api::default_pod(&mut pod);

    let fixture = Fixture::new();
    let mut findings = fixture.node.findings();
    fixture.apply(pod);

    let both = tokio::time::timeout(Duration::from_secs(120), findings.wait_for(|all| all.len() == 2));
    let all = both.await.expect("in time").expect("the kubelet runs").clone();
    let users = Vec::from_iter(all.iter().filter(|it| it.kind == FindingKind::UsesTls).map(|it| &it.container));
    assert_eq!(users, ["client"]);

    fixture.node.shutdown().await.expect("clean shutdown");
}
