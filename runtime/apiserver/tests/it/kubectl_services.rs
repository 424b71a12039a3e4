//! Services, endpoints and network policies with the real `kubectl`.

use husk_kubectl::Kubectl;
use husk_prerequisites::kubectl;
use husk_test_support::async_wait::until;

use crate::it::endpoints::store_ready_pod;
use crate::it::server::Server;

const MANIFEST: &str = "\
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web}
spec:
  podSelector: {matchLabels: {app: web}, matchExpressions: [{key: tier, operator: NotIn, values: [a, b]}]}
  ingress: [{ports: [{port: 80}]}]
";

/// Runs a command without quoted arguments. Returns its output with each run of whitespace as one space.
async fn run(kubectl: &Kubectl, command: &str) -> String {
    let out = kubectl.run(&command.split(' ').collect::<Vec<_>>()).await.ok();
    out.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} in {text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kubectl_version_creates_services() {
    for program in kubectl::all() {
        let server = Server::start().await;
        let kubectl = Kubectl::new(&program, server.address);
        store_ready_pod(server.api.objects(), 1).await;
        // Sent as protobuf by newer versions.
        run(&kubectl, "create service nodeport a --tcp=80:http --node-port=30080").await;
        run(&kubectl, "create service clusterip b --clusterip=None").await;
        run(&kubectl, "create service externalname c --external-name=example.com").await;
        run(&kubectl, "expose pod web-1 --name=d --port=81 --cluster-ip=10.96.0.9").await;
        let rows = [
            "NAME TYPE CLUSTER-IP EXTERNAL-IP PORT(S) AGE SELECTOR a NodePort 10.",
            "<none> 80:30080/TCP",
            "b ClusterIP None <none> <none>",
            "c ExternalName <none> example.com <none>",
            "d ClusterIP 10.96.0.9 <none> 81/TCP",
            "app=web",
            "kubernetes ClusterIP 10.96.0.1 <none> 443/TCP",
        ];
        assert_contains(&run(&kubectl, "get svc -o wide").await, &rows);
        server.shut_down().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kubectl_applies_and_lists_network_objects() {
    let server = Server::start().await;
    let kubectl = Kubectl::new(kubectl::all().last().expect("a kubectl"), server.address);
    for number in 1..=4 {
        store_ready_pod(server.api.objects(), number).await;
    }
    kubectl.with_input(&["apply", "-f", "-"], MANIFEST).await.ok();
    let created = kubectl.json(&["get", "svc/web"]).await;
    let out = kubectl.with_input(&["apply", "-f", "-"], &MANIFEST.replace("8080", "http")).await.ok();
    assert_contains(&out, &["service/web configured"]);
    let changed = kubectl.json(&["get", "svc/web"]).await;
    for pointer in ["/spec/clusterIP", "/spec/ports/0/nodePort"] {
        assert_eq!(changed.pointer(pointer), created.pointer(pointer));
    }
    let misspelt = kubectl.with_input(&["apply", "-f", "-"], &MANIFEST.replace("ingress", "ingres")).await.failed();
    assert_contains(&misspelt, &["unknown field \"spec.ingres\""]);
    let slices = until("the slice exists", async || {
        Some(run(&kubectl, "get endpointslices").await).filter(|table| table.contains("web-"))
    });
    assert_contains(&slices.await, &["IPv4 <unset> <unset>", "IPv4 8080 127.1.0.1,127.1.0.2,127.1.0.3 + 1 more..."]);
    let endpoints = ["kubernetes <none>", "web 127.1.0.1:8080,127.1.0.2:8080,127.1.0.3:8080 + 1 more..."];
    assert_contains(&run(&kubectl, "get ep").await, &endpoints);
    assert_contains(&run(&kubectl, "get netpol").await, &["web app=web,tier notin (a,b)"]);
    assert_contains(&run(&kubectl, "describe svc web").await, &["Endpoints: 127.1.0."]);
    assert_contains(&run(&kubectl, "get all -o name").await, &["service/web"]);
    assert_eq!(run(&kubectl, "get svc --field-selector=spec.type=NodePort -o name").await, "service/web");

    run(&kubectl, "create namespace team").await;
    kubectl.with_input(&["apply", "-n", "team", "-f", "-"], MANIFEST).await.ok();
    let list = "get svc,ep,endpointslices,netpol -n team -o name";
    until("the slice exists", async || run(&kubectl, list).await.contains("endpointslice").then_some(())).await;
    run(&kubectl, "delete namespace team").await;
    assert_eq!(run(&kubectl, list).await, "");
    server.shut_down().await;
}
