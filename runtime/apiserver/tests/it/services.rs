//! Services: allocation, updates and the Service `kubernetes`.

use std::collections::BTreeSet;
use std::sync::Arc;

use husk_apiserver::{Api, Memory, NodeInfo, Objects, SERVICES, ServiceConfig};
use serde_json::{Value, json};

use crate::it::client::{APPLY, MERGE, STRATEGIC};
use crate::it::processes::Processes;
use crate::it::server::Server;

pub(crate) const PATH: &str = "/api/v1/namespaces/default/services";
pub(crate) const WEB: &str = "/api/v1/namespaces/default/services/web";

pub(crate) fn service(name: &str, spec: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec})
}

fn of_type(name: &str, service_type: &str) -> Value {
    service(name, json!({"type": service_type, "ports": [{"port": 80}]}))
}

/// Returns an API without listeners or controllers.
pub(crate) fn api(objects: &Objects, range: &str, secure_port: Option<u16>) -> Api {
    let node = NodeInfo { node_name: crate::it::server::NODE.into(), ..NodeInfo::default() };
    let config = ServiceConfig { range: range.parse().expect("a CIDR"), secure_port };
    Api::new(objects.clone(), Arc::new(Processes::new(objects.clone())), node).with_services(config)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_creates_never_share_a_node_port() {
    let server = Server::start().await;
    let create = async |index: u32| {
        let spec = json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": 30000 + index % 4}]});
        server.client().post(PATH, &service(&format!("s{index}"), spec)).await
    };
    let replies = futures_util::future::join_all((0..24).map(create)).await;
    let (created, rejected): (Vec<_>, Vec<_>) = replies.iter().partition(|reply| reply.code == 201);
    let ips: BTreeSet<String> = created.iter().map(|reply| reply.json()["spec"]["clusterIP"].to_string()).collect();
    assert_eq!((created.len(), ips.len()), (4, 4));
    for reply in rejected {
        let (code, _, message) = reply.error();
        let expected = "spec.ports[0].nodePort: Invalid value: provided port is already allocated";
        assert!(code == 422 && message.ends_with(expected), "{message}");
    }
    server.shut_down().await;
}

#[tokio::test]
async fn cluster_ip_is_held_only_while_stored() {
    let server = Server::start().await;
    let client = server.client();
    let fixed = |name, ip: &str| service(name, json!({"clusterIP": ip, "ports": [{"port": 80}]}));
    client.post(&format!("{PATH}?dryRun=All"), &fixed("dry", "10.96.0.10")).await.ok();
    client.post(PATH, &fixed("web", "10.96.0.10")).await.ok();
    // kube-apiserver allocates the address before it finds the name in use.
    assert_eq!(client.post(PATH, &fixed("web", "10.96.0.10")).await.code, 422);
    assert_eq!(client.post(PATH, &fixed("web", "10.96.0.11")).await.code, 409);
    for (ip, expected) in [
        ("10.96.0.10", "failed to allocate IP 10.96.0.10: provided IP is already allocated"),
        ("10.96.0.1", "provided IP is already allocated"),
        ("192.0.2.1", "the provided IP (192.0.2.1) is not in the valid range. The range of valid IPs is 10.96.0.0/12"),
    ] {
        let (code, _, message) = client.post(PATH, &fixed("other", ip)).await.error();
        assert!(code == 422 && message.ends_with(expected), "{message}");
    }
    assert_eq!(client.delete(WEB).await.ok()["kind"], "Service");
    client.post(PATH, &fixed("other", "10.96.0.10")).await.ok();
    server.shut_down().await;
}

#[tokio::test]
async fn updates_keep_allocated_values() {
    let server = Server::start().await;
    let client = server.client();
    let ports = json!([{"name": "tcp", "port": 53}, {"name": "udp", "port": 53, "protocol": "UDP"}]);
    let web = service("web", json!({"type": "NodePort", "ports": ports}));
    let applied = format!("{WEB}?fieldManager=test");
    let created = client.patch(&applied, APPLY, &web).await.ok();
    assert_eq!(created["status"], json!({"loadBalancer": {}}));
    assert_eq!(client.patch(&applied, APPLY, &web).await.ok(), created);
    assert_eq!(client.put(WEB, &web).await.ok(), created);
    let (code, _, message) = client.patch(WEB, MERGE, &json!({"spec": {"clusterIP": "10.96.0.9"}})).await.error();
    assert!(
        code == 422 && message.ends_with("spec.clusterIPs[0]: Invalid value: \"10.96.0.9\": may not change once set"),
        "{message}"
    );
    let added = json!({"spec": {"ports": [{"name": "http", "port": 80}]}});
    let patched = client.patch(WEB, STRATEGIC, &added).await.ok();
    assert_eq!(patched["spec"]["ports"][2], created["spec"]["ports"][1]);
    assert!(patched["spec"]["ports"][0]["nodePort"].is_i64());
    server.shut_down().await;
}

#[tokio::test]
async fn type_changes_drop_and_allocate_values() {
    let server = Server::start().await;
    let client = server.client();
    let change = async |spec: Value| client.patch(WEB, MERGE, &json!({"spec": spec})).await.ok();
    let created = client.post(PATH, &of_type("web", "ClusterIP")).await.ok();
    let balanced = change(json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local"})).await["spec"].take();
    assert_eq!(balanced["clusterIP"], created["spec"]["clusterIP"]);
    assert!(balanced["healthCheckNodePort"].is_i64() && balanced["ports"][0]["nodePort"].is_i64());
    let immutable = client.patch(WEB, MERGE, &json!({"spec": {"healthCheckNodePort": 30000}})).await;
    assert!(immutable.error().2.ends_with("spec.healthCheckNodePort: Forbidden: field is immutable"));
    let node_port = change(json!({"type": "NodePort"})).await;
    assert_eq!(node_port["spec"]["ports"], balanced["ports"]);
    assert_eq!(node_port["status"], json!({"loadBalancer": {}}));
    assert_eq!(change(json!({"type": "ClusterIP"})).await["spec"], created["spec"]);
    let external = change(json!({"type": "ExternalName", "externalName": "example.com"})).await;
    let fields: Vec<&String> = external["spec"].as_object().expect("a spec").keys().collect();
    assert_eq!(fields, ["externalName", "ports", "sessionAffinity", "type"]);
    assert!(change(json!({"type": "ClusterIP"})).await["spec"]["clusterIP"].is_string());
    server.shut_down().await;
}

#[tokio::test]
async fn status_has_its_own_endpoint() {
    let server = Server::start().await;
    let client = server.client();
    let mut web = of_type("web", "LoadBalancer");
    web["spec"]["loadBalancerClass"] = "example.com/other".into();
    client.post(PATH, &web).await.ok();
    let patch = |ip| json!({"spec": {"type": "ClusterIP"}, "status": {"loadBalancer": {"ingress": [{"ip": ip}]}}});
    let status = format!("{WEB}/status");
    let patched = client.patch(&status, MERGE, &patch("192.0.2.1")).await.ok();
    assert_eq!(patched["spec"]["type"], "LoadBalancer");
    assert_eq!(patched["status"]["loadBalancer"]["ingress"], json!([{"ip": "192.0.2.1", "ipMode": "VIP"}]));
    assert_eq!(client.patch(&status, MERGE, &patch("bogus")).await.code, 422);
    server.shut_down().await;
}

#[tokio::test]
async fn malformed_services_are_rejected() {
    let server = Server::start().await;
    let client = server.client();
    for (spec, code) in
        [(json!(5), 400), (json!({"ports": [5]}), 400), (Value::Null, 422), (json!({"ports": [{}]}), 422)]
    {
        assert_eq!(client.post(PATH, &service("web", spec.clone())).await.error().0, code, "{spec}");
    }
    let sctp = client.post(PATH, &service("web", json!({"ports": [{"port": 80, "protocol": "SCTP"}]}))).await;
    assert!(sctp.code == 201 && sctp.warnings()[0].contains("spec.ports[0].protocol: it has no effect"), "{sctp:?}");
    assert_eq!(client.patch(WEB, MERGE, &json!({"spec": null})).await.code, 422);
    server.shut_down().await;
}

#[tokio::test]
async fn kubernetes_service_follows_the_configuration() {
    let objects = Objects::new(Arc::new(Memory::default()));
    let start = async |range, secure_port| {
        api(&objects, range, secure_port).registry().create_kubernetes_service().await.expect("created");
        objects.get(&SERVICES.key("default", "kubernetes")).await.expect("readable").expect("it exists")
    };
    let first = start("10.96.0.0/12", None).await;
    assert_eq!(first["spec"]["clusterIP"], "10.96.0.1");
    assert_eq!(start("10.96.0.0/12", None).await, first);
    let moved = start("10.43.0.0/16", Some(6443)).await;
    assert_eq!(moved["spec"]["clusterIPs"], json!(["10.43.0.1"]));
    assert_eq!(moved["spec"]["ports"], json!([{"name": "https", "port": 443, "protocol": "TCP", "targetPort": 6443}]));
}

#[tokio::test]
async fn allocations_survive_a_restart() {
    let storage = Arc::new(Memory::default());
    let create = async |name| {
        // The range has one address besides that of `kubernetes`.
        let api = api(&Objects::new(storage.clone()), "10.0.0.0/30", None);
        api.registry().create_default_namespaces().await.expect("created");
        let object = husk_api::RawObject { value: of_type(name, "ClusterIP"), repeated: Vec::new() };
        let target = husk_apiserver::ObjectRef::new(&SERVICES, "default", "");
        api.registry().create(target, object, &husk_apiserver::WriteOptions::default()).await
    };
    assert_eq!(create("a").await.expect("created").object["spec"]["clusterIP"], "10.0.0.2");
    let error = create("b").await.expect_err("the range is full");
    let expected = "Internal error occurred: failed to allocate a serviceIP: range is full";
    assert_eq!((error.code, error.message.as_str()), (500, expected));
}

#[tokio::test]
async fn condition_needs_no_time() {
    let server = Server::start().await;
    let client = server.client();
    client.post(PATH, &of_type("web", "ClusterIP")).await.ok();

    let mut condition = json!({"type": "Announced", "status": "True", "reason": "Done", "message": ""});
    client.patch(&format!("{WEB}/status"), MERGE, &json!({"status": {"conditions": [condition]}})).await.ok();
    let changed = client.patch(WEB, MERGE, &json!({"spec": {"type": "NodePort"}})).await.ok();

    condition["lastTransitionTime"] = Value::Null;
    assert_eq!(changed["status"]["conditions"], json!([condition]));
    server.shut_down().await;
}

#[tokio::test]
async fn allocations_survive_an_expired_history() {
    let objects = Objects::new(Arc::new(Memory::new(2)));
    let registry = api(&objects, "10.0.0.0/30", None).registry().clone();
    registry.create_default_namespaces().await.expect("created");

    for (name, is_free) in [("a", true), ("b", false)] {
        let object = husk_api::RawObject { value: of_type(name, "ClusterIP"), repeated: Vec::new() };
        let target = husk_apiserver::ObjectRef::new(&SERVICES, "default", "");
        assert_eq!(registry.create(target, object, &husk_apiserver::WriteOptions::default()).await.is_ok(), is_free);

        for namespace in ["x", "y", "z"] {
            objects.create(&husk_apiserver::CONFIG_MAPS.key(namespace, name), json!({})).await.expect("stored");
        }
    }
}
