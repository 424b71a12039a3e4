//! The controllers that derive Endpoints, EndpointSlices and load balancer addresses from Services.

use std::sync::Arc;
use std::time::Duration;

use husk_api::RawObject;
use husk_apiserver::{ENDPOINTS, Memory, NodeReport, ObjectRef, Objects, PODS, SERVICES, WriteOptions, controllers};
use husk_test_support::async_wait::until;
use husk_test_support::counting::total_bytes;
use serde_json::{Value, json};

use crate::it::client::{Client, MERGE};
use crate::it::server::{NODE, Server};
use crate::it::services::{PATH, WEB, api, service};

const ALL_ENDPOINTS: &str = "/api/v1/namespaces/default/endpoints";
const WEB_ENDPOINTS: &str = "/api/v1/namespaces/default/endpoints/web";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
const WEB_SLICES: &str =
    "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices?labelSelector=kubernetes.io/service-name=web";

/// Waits until the value at a JSON pointer of a resource is `expected`, and returns the resource.
async fn wait_for(client: &Client, path: &str, pointer: &str, expected: Value) -> Value {
    let has_value = |object: &Value| *object.pointer(pointer).unwrap_or(&Value::Null) == expected;
    let what = format!("{pointer} of {path} is {expected}");
    until(&what, async || Some(client.get(path).await.json()).filter(has_value)).await
}

/// Stores a ready pod with the label `app=web`. It has no node, so the test server does not run it.
pub(crate) async fn store_ready_pod(objects: &Objects, number: u8) {
    let name = format!("web-{number}");
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"namespace": "default", "name": name, "uid": name, "labels": {"app": "web"}},
        "spec": {"containers": [{"name": "c", "image": "i", "ports": [{"name": "http", "containerPort": 8080}]}]},
        "status": {"podIP": format!("127.1.0.{number}"), "conditions": [{"type": "Ready", "status": "True"}]},
    });
    objects.create(&PODS.key("default", &name), pod).await.expect("stored");
}

async fn change_pod(objects: &Objects, change: impl Fn(&mut Value)) {
    let key = PODS.key("default", "web-1");
    let changed = objects.update(&key, |pod| {
        change(pod);
        true
    });
    changed.await.expect("stored");
}

fn web() -> Value {
    service("web", json!({"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": "http"}]}))
}

async fn report_addresses(objects: &Objects, addresses: &[&str]) {
    let addresses: Vec<_> = addresses.iter().map(|address| address.parse().expect("an address")).collect();
    let report = NodeReport { name: NODE.into(), ..NodeReport::default() };
    let options =
        husk_apiserver::NodeReportOptions { addresses: &addresses, ..husk_apiserver::NodeReportOptions::default() };
    objects.report_node_with_options(&report, options).await.expect("stored");
}

// spec: NET-03
#[tokio::test]
async fn slice_conditions_follow_the_pod() {
    let server = Server::start().await;
    let (client, objects) = (server.client(), server.api.objects());
    let conditions = async |ready: bool, serving: bool, terminating: bool| {
        let expected = json!({"ready": ready, "serving": serving, "terminating": terminating});
        wait_for(&client, WEB_SLICES, "/items/0/endpoints/0/conditions", expected).await
    };
    client.post(PATH, &web()).await.ok();
    store_ready_pod(objects, 1).await;
    assert_eq!(conditions(true, true, false).await["items"][0]["ports"][0]["port"], 8080);
    change_pod(objects, |pod| pod["metadata"]["deletionTimestamp"] = "2030-01-01T00:00:00Z".into()).await;
    conditions(false, true, true).await;
    assert_eq!(client.get(WEB_ENDPOINTS).await.ok()["subsets"], Value::Null);
    change_pod(objects, |pod| pod["status"]["conditions"][0]["status"] = "False".into()).await;
    conditions(false, false, true).await;
    objects.remove(&PODS.key("default", "web-1"), "web-1").await.expect("removed");
    wait_for(&client, WEB_SLICES, "/items/0/endpoints", json!([])).await;
    server.shut_down().await;
}

#[tokio::test]
async fn derived_objects_are_repaired_and_deleted() {
    let server = Server::start().await;
    let client = server.client();
    store_ready_pod(server.api.objects(), 1).await;
    client.post(PATH, &web()).await.ok();
    for _ in 0..2 {
        let slices = wait_for(&client, WEB_SLICES, "/items/0/endpoints/0/addresses", json!(["127.1.0.1"])).await;
        wait_for(&client, WEB_ENDPOINTS, "/subsets/0/addresses/0/ip", json!("127.1.0.1")).await;
        let slice = format!("{SLICES}/{}", slices["items"][0]["metadata"]["name"].as_str().expect("a name"));
        // Labels may be edited, although the addresses are ones that a client may not write.
        for path in [WEB_ENDPOINTS, &slice] {
            client.patch(path, MERGE, &json!({"metadata": {"labels": {"a": "b"}}})).await.ok();
        }
        let loopback = json!({"subsets": [{"addresses": [{"ip": "127.0.0.1"}]}]});
        assert!(client.patch(WEB_ENDPOINTS, MERGE, &loopback).await.error().2.contains("loopback range"));
        assert_eq!(client.patch(&slice, MERGE, &json!({"ports": [{"port": 22}]})).await.code, 422);
        client.delete(&slice).await.ok();
        client.delete(WEB_ENDPOINTS).await.ok();
    }
    wait_for(&client, WEB_SLICES, "/items/0/addressType", json!("IPv4")).await;
    client.delete(WEB).await.ok();
    wait_for(&client, WEB_SLICES, "/items", json!([])).await;
    wait_for(&client, WEB_ENDPOINTS, "/code", json!(404)).await;
    server.shut_down().await;
}

#[tokio::test]
async fn client_endpoints_are_mirrored() {
    let server = Server::start().await;
    let client = server.client();
    let subsets = |ip| json!([{"addresses": [{"ip": ip}], "ports": [{"port": 1883}]}]);
    let endpoints =
        json!({"apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": "web"}, "subsets": subsets("192.0.2.1")});
    client.post(ALL_ENDPOINTS, &endpoints).await.ok();
    client.post(PATH, &service("web", json!({"ports": [{"port": 1883}]}))).await.ok();
    let slices = wait_for(&client, WEB_SLICES, "/items/0/endpoints/0/addresses", json!(["192.0.2.1"])).await;
    let manager = &slices["items"][0]["metadata"]["labels"]["endpointslice.kubernetes.io/managed-by"];
    assert_eq!(manager, "endpointslicemirroring-controller.k8s.io");
    client.patch(WEB_ENDPOINTS, MERGE, &json!({"subsets": subsets("192.0.2.2")})).await.ok();
    wait_for(&client, WEB_SLICES, "/items/0/endpoints/0/addresses", json!(["192.0.2.2"])).await;
    client.delete(WEB).await.ok();
    wait_for(&client, WEB_SLICES, "/items", json!([])).await;
    wait_for(&client, WEB_ENDPOINTS, "/code", json!(404)).await;
    server.shut_down().await;
}

#[tokio::test]
async fn load_balancer_follows_the_node() {
    let server = Server::start().await;
    let client = server.client();
    let mut spec = json!({"type": "LoadBalancer", "ports": [{"port": 80}], "loadBalancerClass": "example.com/other"});
    client.post(PATH, &service("other", spec.clone())).await.ok();
    spec["loadBalancerClass"] = Value::Null;
    client.post(PATH, &service("web", spec)).await.ok();
    wait_for(&client, WEB, "/status/loadBalancer/ingress/0/ip", json!("10.0.0.7")).await;
    report_addresses(server.api.objects(), &["192.0.2.1", "2001:db8::1"]).await;
    let ingress = json!([{"ip": "192.0.2.1", "ipMode": "VIP"}, {"ip": "2001:db8::1", "ipMode": "VIP"}]);
    wait_for(&client, WEB, "/status/loadBalancer/ingress", ingress).await;
    assert_eq!(client.get(&format!("{PATH}/other")).await.ok()["status"], json!({"loadBalancer": {}}));
    server.shut_down().await;
}

#[tokio::test]
async fn kubernetes_service_is_recreated() {
    let server = Server::start().await;
    let (client, path) = (server.client(), format!("{PATH}/kubernetes"));
    let deleted = client.delete(&path).await.ok();
    let recreated = wait_for(&client, &path, "/spec/clusterIP", json!("10.96.0.1")).await;
    assert_ne!(recreated["metadata"]["uid"], deleted["metadata"]["uid"]);
    assert_eq!(client.get(&format!("{ALL_ENDPOINTS}/kubernetes")).await.ok()["subsets"], Value::Null);
    server.shut_down().await;
}

#[tokio::test(start_paused = true)]
async fn controllers_write_only_changes() {
    let objects = Objects::new(Arc::new(Memory::default()));
    let start = || tokio::spawn(controllers::run(api(&objects, "10.96.0.0/12", Some(6443)).registry().clone()));
    // Returns the number of writes by the controllers. The paused clock advances only when they are idle.
    let writes = async || {
        let before = objects.storage("pods").revision();
        tokio::time::sleep(Duration::from_secs(3600)).await;
        objects.storage("pods").revision() - before
    };
    report_addresses(&objects, &["192.0.2.1", "192.0.2.2"]).await;
    let mut web = web();
    web["metadata"]["namespace"] = "default".into();
    objects.create(&SERVICES.key("default", "web"), web).await.expect("stored");
    let running = start();
    assert_eq!(writes().await, 5, "`kubernetes`, and an Endpoints object and a slice for each Service");
    let api_server = objects.get(&ENDPOINTS.key("default", "kubernetes")).await.expect("readable").expect("it exists");
    assert_eq!(api_server["subsets"][0]["addresses"], json!([{"ip": "192.0.2.1"}]));
    assert_eq!(api_server["subsets"][0]["ports"][0]["port"], 6443);
    for number in 1..=50 {
        store_ready_pod(&objects, number).await;
        tokio::task::yield_now().await;
    }
    assert_eq!(writes().await, 2, "a burst is written once");
    change_pod(&objects, |pod| pod["metadata"]["labels"]["unrelated"] = "a".into()).await;
    assert_eq!(writes().await, 0);
    running.abort();
    let running = start();
    assert_eq!(writes().await, 0, "a restart changes nothing");
    running.abort();
}

/// The measure is the number of allocated bytes. The paused clock advances only when the controllers are idle.
#[tokio::test(start_paused = true)]
async fn change_costs_the_same_among_many_services() {
    let objects = Objects::new(Arc::new(Memory::default()));
    let registry = api(&objects, "10.96.0.0/12", None).registry().clone();
    registry.create_default_namespaces().await.expect("created");
    let running = tokio::spawn(controllers::run(registry.clone()));

    let create = async |value: Value| {
        let object = RawObject { value, repeated: Vec::new() };
        registry
            .create(ObjectRef::new(&SERVICES, "default", ""), object, &WriteOptions::default())
            .await
            .expect("valid");
    };
    let other =
        |number: u32| service(&format!("s{number}"), json!({"selector": {"app": "other"}, "ports": [{"port": 80}]}));
    let settled_bytes = async || {
        tokio::time::sleep(Duration::from_secs(1)).await;
        total_bytes()
    };
    create(web()).await;
    store_ready_pod(&objects, 1).await;

    let mut costs = Vec::new();
    for number in 1..=100 {
        let start = settled_bytes().await;
        create(other(number)).await;
        let created = settled_bytes().await;
        change_pod(&objects, |pod| pod["status"]["podIP"] = format!("127.1.0.{number}").into()).await;
        costs.push([created - start, settled_bytes().await - created]);
    }

    let [few, many] = [costs[4], costs[99]];
    assert!(many[0] < 2 * few[0] && many[1] < 2 * few[1], "a new Service and a pod's change: {few:?}, {many:?}");
    running.abort();
}

#[tokio::test]
async fn slice_that_names_another_service_is_repaired() {
    let server = Server::start().await;
    let client = server.client();
    client.post(PATH, &web()).await.ok();
    let slices = wait_for(&client, WEB_SLICES, "/items/0/addressType", json!("IPv4")).await;

    let slice = format!("{SLICES}/{}", slices["items"][0]["metadata"]["name"].as_str().expect("a name"));
    client.patch(&slice, MERGE, &json!({"metadata": {"labels": {"kubernetes.io/service-name": "other"}}})).await.ok();
    wait_for(&client, WEB_SLICES, "/items/0/addressType", json!("IPv4")).await;
    server.shut_down().await;
}
