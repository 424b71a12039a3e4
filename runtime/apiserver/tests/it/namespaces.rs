//! The order, the conditions and the `finalize` subresource of a namespace's deletion.

use husk_test_support::async_wait::until;
use serde_json::{Value, json};

use crate::it::client::{Client, MERGE};
use crate::it::server::{Server, pod};

const NAMESPACES: &str = "/api/v1/namespaces";
const PLANT: &str = "/api/v1/namespaces/plant";

async fn wait_for_condition(client: &Client, kind: &str, status: &str) -> Value {
    until(kind, async || {
        let namespace = client.get(PLANT).await.ok();
        let mut conditions = namespace["status"]["conditions"].as_array()?.iter();
        conditions.find(|it| it["type"] == kind && it["status"] == status).cloned()
    })
    .await
}

/// Creates the namespace with a ConfigMap and a pod that a finalizer keeps, and deletes it.
async fn block_deletion(client: &Client, finalizers: Value) {
    client.post(NAMESPACES, &json!({"metadata": {"name": "plant"}, "spec": {"finalizers": finalizers}})).await.ok();
    client.post(&format!("{PLANT}/configmaps"), &json!({"metadata": {"name": "m"}})).await.ok();
    let mut kept = pod("kept");
    kept["metadata"]["finalizers"] = json!(["example.com/keep"]);
    kept["spec"]["schedulingGates"] = json!([{"name": "test"}]);
    client.post(&format!("{PLANT}/pods"), &kept).await.ok();
    client.delete(PLANT).await.ok();
}

async fn release_pod(client: &Client) {
    client.patch(&format!("{PLANT}/pods/kept"), MERGE, &json!({"metadata": {"finalizers": null}})).await.ok();
}

async fn finalize(client: &Client, finalizers: Value) -> u16 {
    let namespace = json!({"metadata": {"name": "plant"}, "spec": {"finalizers": finalizers}});
    client.put(&format!("{PLANT}/finalize"), &namespace).await.code
}

#[tokio::test]
async fn pods_go_first_and_conditions_name_what_remains() {
    let server = Server::start().await;
    let client = server.client();
    block_deletion(&client, json!(["example.com/own"])).await;

    wait_for_condition(&client, "NamespaceDeletionContentFailure", "False").await;
    let condition = wait_for_condition(&client, "NamespaceFinalizersRemaining", "True").await;
    let expected = "Some content in the namespace has finalizers remaining: example.com/keep in 1 resource instances";
    assert_eq!(condition["message"], expected);
    client.get(&format!("{PLANT}/configmaps/m")).await.ok();

    release_pod(&client).await;
    wait_for_condition(&client, "NamespaceContentRemaining", "False").await;
    assert_eq!(client.get(PLANT).await.ok()["spec"]["finalizers"], json!(["example.com/own"]));

    assert_eq!(finalize(&client, json!(["unqualified"])).await, 422);
    assert_eq!(finalize(&client, json!([])).await, 200);
    assert_eq!(client.get(PLANT).await.code, 404);
    server.shut_down().await;
}

#[tokio::test]
async fn forced_removal_spares_a_new_namespace_of_the_same_name() {
    let server = Server::start().await;
    let client = server.client();
    block_deletion(&client, json!([])).await;
    wait_for_condition(&client, "NamespaceContentRemaining", "True").await;
    assert_eq!(finalize(&client, json!([])).await, 200);

    client.post(NAMESPACES, &json!({"metadata": {"name": "plant"}})).await.ok();
    client.post(&format!("{PLANT}/configmaps"), &json!({"metadata": {"name": "new"}})).await.ok();
    release_pod(&client).await;

    // The deletion of another namespace shows that the controller has had its turn.
    client.post(NAMESPACES, &json!({"metadata": {"name": "marker"}})).await.ok();
    client.delete(&format!("{NAMESPACES}/marker")).await.ok();
    until("it is gone", async || (client.get(&format!("{NAMESPACES}/marker")).await.code == 404).then_some(())).await;
    client.get(&format!("{PLANT}/configmaps/new")).await.ok();
    server.shut_down().await;
}
