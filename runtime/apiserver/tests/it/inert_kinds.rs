//! Ingresses, IngressClasses and HorizontalPodAutoscalers, which are stored without any effect.

use serde_json::{Value, json};

use crate::it::client::{Client, MERGE};
use crate::it::server::Server;

const INGRESSES: &str = "/apis/networking.k8s.io/v1/namespaces/default/ingresses";
const CLASSES: &str = "/apis/networking.k8s.io/v1/ingressclasses";
const V1: &str = "/apis/autoscaling/v1/namespaces/default/horizontalpodautoscalers";
const V2: &str = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers";

fn object(spec: Value) -> Value {
    json!({"metadata": {"name": "web"}, "spec": spec})
}

fn rule(host: &str, path: &str) -> Value {
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    json!({"host": host, "http": {"paths": [{"path": path, "pathType": "Prefix", "backend": backend}]}})
}

fn autoscaler(mut spec: Value) -> Value {
    spec["scaleTargetRef"] = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    spec["maxReplicas"] = 3.into();
    object(spec)
}

/// Returns the table row of the object `web`, without its age.
async fn row(client: &Client, path: &str) -> Value {
    let table = client.get_as(&format!("{path}/web"), "application/json;as=Table;v=v1;g=meta.k8s.io").await.ok();
    table["rows"][0]["cells"].as_array().and_then(|cells| cells.split_last()).expect("cells").1.into()
}

#[tokio::test]
async fn ingress_gets_default_class_and_warning() {
    let server = Server::start().await;
    let client = server.client();
    let mut class = object(json!({"controller": "example.com/c", "parameters": {"kind": "K", "name": "n"}}));
    class["metadata"]["annotations"] = json!({"ingressclass.kubernetes.io/is-default-class": "true"});
    let reply = client.post(CLASSES, &class).await;
    assert_eq!(reply.ok()["spec"]["parameters"]["scope"], "Cluster");
    assert!(reply.warnings()[0].contains("has no effect"));

    let reply = client.post(INGRESSES, &object(json!({"rules": [rule("*.example.com", "/")], "tls": [{}]}))).await;
    assert_eq!(reply.ok()["status"], json!({"loadBalancer": {}}));
    assert!(reply.warnings()[0].contains("Husk has no ingress controller"));

    let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}});
    client.patch(&format!("{INGRESSES}/web/status"), MERGE, &status).await.ok();
    assert_eq!(row(&client, INGRESSES).await, json!(["web", "web", "*.example.com", "192.0.2.1", "80, 443"]));
    server.shut_down().await;
}

#[tokio::test]
async fn autoscaler_versions_share_objects() {
    let server = Server::start().await;
    let client = server.client();
    let memory = |amount: &str| json!({"type": "Resource", "resource": {"name": "memory", "target": {"type": "AverageValue", "averageValue": amount}}});
    let reply = client.post(V2, &autoscaler(json!({"metrics": [memory("1024Mi")], "behavior": {}}))).await;
    assert!(reply.warnings()[0].contains("has no effect"));
    assert_eq!(reply.ok()["spec"]["behavior"]["scaleUp"]["selectPolicy"], "Max");
    assert_eq!(client.post(V1, &autoscaler(json!({}))).await.code, 409);

    let patch = json!({"spec": {"targetCPUUtilizationPercentage": 50}});
    assert_eq!(client.patch(&format!("{V1}/web"), MERGE, &patch).await.ok()["apiVersion"], "autoscaling/v1");
    let stored = client.get(&format!("{V2}/web")).await.ok();
    assert_eq!(stored["spec"]["metrics"][0], memory("1Gi"));
    assert_eq!(stored["spec"]["behavior"], reply.ok()["spec"]["behavior"]);
    let targets = "memory: <unknown>/1Gi, cpu: <unknown>/50%";
    assert_eq!(row(&client, V2).await, json!(["web", "Deployment/web", targets, "1", 3, 0]));

    client.delete(&format!("{V1}/web")).await.ok();
    assert_eq!(client.post(V1, &autoscaler(json!({}))).await.ok()["spec"]["targetCPUUtilizationPercentage"], 80);
    server.shut_down().await;
}

#[tokio::test]
async fn invalid_objects_are_rejected() {
    let server = Server::start().await;
    for (path, object, expected) in [
        (INGRESSES, object(json!({})), "either `defaultBackend` or `rules` must be specified"),
        (INGRESSES, object(json!({"rules": [rule("192.0.2.1", "/")]})), "must be a DNS name"),
        (INGRESSES, object(json!({"rules": [rule("a", "/b/..")]})), "cannot end with '/..'"),
        (CLASSES, object(json!({"controller": "nginx"})), "must be a domain-prefixed path"),
        (CLASSES, object(json!({"controller": "a/b c"})), "Invalid path"),
        (V2, autoscaler(json!({"minReplicas": 4})), "must be greater than or equal to `minReplicas`"),
        (V2, autoscaler(json!({"metrics": [{"type": "Pods"}]})), "spec.metrics[0].pods: Required value"),
        (V1, autoscaler(json!({"targetCPUUtilizationPercentage": 0})), "must be greater than 0"),
    ] {
        let (code, _, message) = server.client().post(path, &object).await.error();
        assert!(code == 422 && message.contains(expected), "{code}: {message}");
    }
    server.shut_down().await;
}
