//! Disruption budgets that depend on the scale of their pods' controllers.

use husk_apiserver::PODS;
use husk_test_support::async_wait::until;
use serde_json::{Value, json};

use super::{collection, create, web, yaml};
use crate::it::client::{Client, MERGE};
use crate::it::server::Server;

fn owned_by(owner: &Value) -> Value {
    let (name, uid) = (&owner["metadata"]["name"], &owner["metadata"]["uid"]);
    json!([{"apiVersion": owner["apiVersion"], "kind": owner["kind"], "name": name, "uid": uid, "controller": true}])
}

/// Stores a ready pod. It has no node, so the test server does not run it.
async fn store_pod(server: &Server, name: &str, owner: &Value) {
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"namespace": "default", "name": name, "uid": name, "ownerReferences": owned_by(owner)},
        "spec": {"containers": [{"name": "c", "image": "i"}]},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
    });
    server.api.objects().create(&PODS.key("default", name), pod).await.expect("stored");
}

async fn create_budget(client: &Client, limit: &str) {
    let budget = format!(
        "apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {{name: web}}, spec: {{selector: {{}}, {limit}}}"
    );
    client.post(&collection("PodDisruptionBudget", "default"), &yaml(&budget)).await.ok();
}

/// Waits until the budget has this reason, and these numbers of expected pods and allowed disruptions.
async fn wait_for(client: &Client, reason: &str, expected: u32, allowed: u32) {
    until(&format!("{reason}: {expected} pods, {allowed} disruptions"), async || {
        let status = client.get(&web("PodDisruptionBudget")).await.ok()["status"].take();
        let numbers_match = status["expectedPods"] == expected && status["disruptionsAllowed"] == allowed;
        (numbers_match && status["conditions"][0]["reason"] == reason).then_some(())
    })
    .await;
}

// spec: DISR-02
#[tokio::test]
async fn budget_follows_the_scale() {
    for kind in ["ReplicaSet", "StatefulSet", "ReplicationController"] {
        let server = Server::start().await;
        let client = server.client();
        let owner = create(&client, kind, "spec: {replicas: 2}").await;
        store_pod(&server, "a", &owner).await;
        store_pod(&server, "b", &owner).await;
        create_budget(&client, "minAvailable: 50%").await;
        wait_for(&client, "SufficientPods", 2, 1).await;
        client.patch(&(web(kind) + "/scale"), MERGE, &yaml("spec: {replicas: 4}")).await.ok();
        wait_for(&client, "InsufficientPods", 4, 0).await;
        client.delete(&(web(kind) + "?propagationPolicy=Background")).await.ok();
        wait_for(&client, "SyncFailed", 0, 0).await;
    }
}

// spec: DISR-01
#[tokio::test]
async fn replica_sets_of_a_deployment_count_once() {
    let server = Server::start().await;
    let client = server.client();
    let owners = owned_by(&create(&client, "Deployment", "spec: {replicas: 2}").await);
    for name in ["old", "new"] {
        let patch = format!("metadata: {{name: {name}, ownerReferences: {owners}}}, spec: {{replicas: 2}}");
        store_pod(&server, name, &create(&client, "ReplicaSet", &patch).await).await;
    }
    create_budget(&client, "maxUnavailable: 1").await;
    wait_for(&client, "SufficientPods", 2, 1).await;
    for (name, code) in [("old", 201), ("new", 429)] {
        let eviction = yaml("apiVersion: policy/v1, kind: Eviction");
        assert_eq!(
            client.post(&format!("{}/{name}/eviction", collection("Pod", "default")), &eviction).await.code,
            code
        );
    }
    client.patch(&web("Deployment"), MERGE, &yaml("spec: {replicas: 1}")).await.ok();
    wait_for(&client, "SufficientPods", 1, 1).await;
}
