//! The finalizers that the propagation policy of a deletion adds and removes.

use husk_test_support::async_wait::until;
use serde_json::{Value, json};

use super::{KINDS, collection, create, web, workload, yaml};
use crate::it::client::{Client, MERGE, Reply};
use crate::it::server::{Server, pod};

async fn delete_with(client: &Client, path: &str, options: &str) -> Reply {
    client.send("DELETE", path, &[("content-type", "application/json")], yaml(options).to_string()).await
}

/// Returns the finalizers of an object, or `None` if it does not exist.
async fn finalizers(client: &Client, path: &str) -> Option<Value> {
    let reply = client.get(path).await;
    (reply.code != 404).then(|| reply.ok()["metadata"]["finalizers"].take())
}

#[tokio::test]
async fn only_jobs_and_replication_controllers_orphan_by_default() {
    let server = Server::start().await;
    let client = server.client();
    for kind in KINDS {
        create(&client, kind, "").await;
        client.delete(&web(kind)).await.ok();
        let expected = matches!(kind, "Job" | "ReplicationController").then(|| json!(["orphan"]));
        assert_eq!(finalizers(&client, &web(kind)).await, expected, "{kind}");
    }
    client.patch(&web("Job"), MERGE, &yaml("metadata: {finalizers: null}")).await.ok();
    assert_eq!(finalizers(&client, &web("Job")).await, None);
}

#[tokio::test]
async fn each_policy_replaces_the_previous_finalizer() {
    let server = Server::start().await;
    let (client, path) = (server.client(), web("Deployment"));
    create(&client, "Deployment", "metadata: {finalizers: [example.com/hold]}").await;
    let steps = [
        ("", "propagationPolicy: Orphan, dryRun: [All]", None),
        ("", "propagationPolicy: Foreground", Some("foregroundDeletion")),
        ("", "", Some("foregroundDeletion")),
        ("", "orphanDependents: true", Some("orphan")),
        ("", "orphanDependents: false", None),
        ("?propagationPolicy=Foreground", "", Some("foregroundDeletion")),
        ("?orphanDependents=true", "", Some("orphan")),
        ("?propagationPolicy=Background", "", None),
    ];
    for (query, body, added) in steps {
        match body {
            "" => client.delete(&format!("{path}{query}")).await.ok(),
            _ => delete_with(&client, &path, body).await.ok(),
        };
        let expected: Value = ["example.com/hold"].into_iter().chain(added).collect();
        assert_eq!(finalizers(&client, &path).await, Some(expected), "{query}{body}");
    }
    let marked = client.get(&path).await.ok();
    assert_eq!(marked["metadata"]["generation"], 2);
    assert_eq!(client.delete(&path).await.ok(), marked);
    let (code, _, message) =
        delete_with(&client, &path, "orphanDependents: true, propagationPolicy: Orphan").await.error();
    assert!(code == 422 && message.contains("cannot be both set"), "{message}");
}

#[tokio::test]
async fn namespace_deletion_ignores_propagation_finalizers() {
    let server = Server::start().await;
    let client = server.client();
    client.post("/api/v1/namespaces", &yaml("apiVersion: v1, kind: Namespace, metadata: {name: team}")).await.ok();
    let kinds = || KINDS.into_iter().chain(["ControllerRevision"]);
    for kind in kinds() {
        client.post(&collection(kind, "team"), &workload(kind, "")).await.ok();
    }
    client.post(&collection("Pod", "team"), &pod("web")).await.ok();
    for kind in ["Pod", "Deployment"] {
        let marked = client.delete(&(collection(kind, "team") + "/web?propagationPolicy=Foreground")).await.ok();
        assert_eq!(marked["metadata"]["finalizers"], json!(["foregroundDeletion"]), "{kind}");
    }
    client.delete("/api/v1/namespaces/team").await.ok();
    until("the namespace is gone", async || (client.get("/api/v1/namespaces/team").await.code == 404).then_some(()))
        .await;
    for kind in kinds() {
        assert_eq!(client.get(&collection(kind, "team")).await.ok()["items"], json!([]), "{kind}");
    }
}
