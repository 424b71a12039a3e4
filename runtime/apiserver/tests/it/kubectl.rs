//! Tests with the real `kubectl` that need no running container.

use husk_kubectl::Kubectl;
use husk_prerequisites::kubectl;

use crate::it::server::{NODE, Server};

const MAP: &str =
    "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: settings\n  labels:\n    app: web\ndata:\n  a: '1'\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kubectl_version_manages_objects() {
    for program in kubectl::all() {
        let server = Server::start().await;
        let kubectl = Kubectl::new(&program, server.address);
        let out = kubectl.with_input(&["apply", "-f", "-"], MAP).await.ok();
        assert_eq!(out, "configmap/settings created\n", "{program:?}");
        assert_eq!(kubectl.with_input(&["apply", "-f", "-"], MAP).await.ok(), "configmap/settings unchanged\n");
        let changed = MAP.replace("a: '1'", "b: '2'");
        assert_eq!(kubectl.with_input(&["diff", "-f", "-"], &changed).await.code, 1);
        assert_eq!(kubectl.with_input(&["apply", "-f", "-"], &changed).await.ok(), "configmap/settings configured\n");
        assert_eq!(kubectl.json(&["get", "cm/settings"]).await["data"], serde_json::json!({"b": "2"}));
        let misspelt = MAP.replace("\ndata:", "\ndate:");
        let err = kubectl.with_input(&["apply", "-f", "-"], &misspelt).await.failed();
        assert!(err.contains("unknown field \"date\""), "{program:?}: {err}");
        let err = kubectl.with_input(&["create", "-f", "-"], MAP).await.failed();
        assert!(err.contains("configmaps \"settings\" already exists"), "{err}");
        kubectl.run(&["label", "cm", "settings", "tier=front"]).await.ok();
        kubectl.run(&["annotate", "cm", "settings", "note=hello"]).await.ok();
        let object = kubectl.json(&["get", "cm", "-l", "tier=front"]).await["items"][0].clone();
        assert_eq!(object["metadata"]["annotations"]["note"], "hello");
        kubectl
            .run(&["patch", "cm", "settings", "--type=json", "-p", r#"[{"op":"add","path":"/data/c","value":"3"}]"#])
            .await
            .ok();
        let sorted = kubectl.run(&["get", "cm", "settings", "-o", "jsonpath={.data}"]).await.ok();
        assert_eq!(sorted, r#"{"b":"2","c":"3"}"#);
        let table = kubectl.run(&["get", "cm", "-A", "--show-labels"]).await.ok();
        assert!(table.contains("NAMESPACE") && table.contains("app=web,tier=front"), "{table}");
        let out = kubectl.with_input(&["apply", "--server-side", "--force-conflicts", "-f", "-"], MAP).await.ok();
        assert_eq!(out, "configmap/settings serverside-applied\n");
        kubectl.with_input(&["replace", "-f", "-"], MAP).await.ok();
        assert!(kubectl.run(&["get", "cm", "settings", "-o", "yaml"]).await.ok().contains("kind: ConfigMap"));
        // kubectl names the namespace from version 1.34 on.
        let deleted = kubectl.run(&["delete", "cm", "settings"]).await.ok();
        assert_eq!(deleted.replace(" from default namespace", ""), "configmap \"settings\" deleted\n");
        let err = kubectl.run(&["get", "cm", "settings"]).await.failed();
        assert!(err.contains("Error from server (NotFound): configmaps \"settings\" not found"), "{err}");
        server.shut_down().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kubectl_version_discovers_and_creates_resources() {
    for program in kubectl::all() {
        let server = Server::start().await;
        let kubectl = Kubectl::new(&program, server.address);
        let resources = kubectl.run(&["api-resources", "-o", "name"]).await.ok();
        assert!(resources.contains("poddisruptionbudgets.policy\n") && resources.contains("pods\n"), "{resources}");
        assert!(kubectl.run(&["version"]).await.ok().contains("Server Version: "));
        let nodes = kubectl.run(&["get", "nodes", "-o", "wide"]).await.ok();
        assert!(nodes.contains(NODE) && nodes.contains("Ready") && nodes.contains("10.0.0.7"), "{nodes}");
        let node = kubectl.run(&["describe", "node", NODE]).await.ok();
        assert!(node.contains("MemoryPressure") && node.contains("Allocatable:"), "{node}");
        // Sent as protobuf by newer versions.
        assert_eq!(kubectl.run(&["create", "namespace", "team"]).await.ok(), "namespace/team created\n");
        kubectl.run(&["create", "configmap", "m", "-n", "team", "--from-literal=a=1"]).await.ok();
        kubectl.run(&["create", "secret", "generic", "s", "-n", "team", "--from-literal=a=1"]).await.ok();
        let budget = ["create", "pdb", "b", "-n", "team", "--selector=app=web", "--min-available=50%"];
        kubectl.run(&budget).await.ok();
        assert_eq!(kubectl.json(&["get", "pdb", "b", "-n", "team"]).await["spec"]["minAvailable"], "50%");
        assert_eq!(kubectl.json(&["get", "secret", "s", "-n", "team"]).await["data"]["a"], "MQ==");
        kubectl.run(&["delete", "namespace", "team"]).await.ok();
        assert!(kubectl.run(&["get", "ns", "team"]).await.failed().contains("not found"));
        server.shut_down().await;
    }
}
