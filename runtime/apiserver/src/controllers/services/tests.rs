use serde_json::{Value, json};

use super::plan::{Inputs, Plan, plan, updated};
use crate::storage::{Object, Shared};

fn service(spec: Value) -> Value {
    let metadata = json!({"namespace": "default", "name": "web", "uid": "s", "labels": {"tier": "front"}});
    json!({"kind": "Service", "metadata": metadata, "spec": spec})
}

fn selecting(target_port: Value) -> Value {
    service(json!({"selector": {"app": "web"}, "ports": [{"port": 80, "protocol": "TCP", "targetPort": target_port}]}))
}

fn pod(number: u32, is_ready: bool) -> Value {
    let ready = json!({"type": "Ready", "status": if is_ready { "True" } else { "False" }});
    json!({
        "metadata": {"namespace": "default", "name": format!("p{number}"), "uid": "u", "labels": {"app": "web"}},
        "spec": {"nodeName": "node", "containers": [{"ports": [{"name": "http", "containerPort": 8000 + number}]}]},
        "status": {"podIP": format!("127.1.{}.{}", number / 256, number % 256), "conditions": [ready]},
    })
}

fn with(mut object: Value, parent: &str, field: &str, value: Value) -> Value {
    object[parent][field] = value;
    object
}

fn plan_for(service: Value, pods: Vec<Value>, endpoints: Vec<Value>) -> Plan {
    let pods: Vec<_> = pods.iter().map(Object::from_value).collect();
    let [services, endpoints] =
        [vec![service], endpoints].map(|list| list.into_iter().map(Shared::new).collect::<Vec<_>>());
    plan(&Inputs { services: &services, pods: &pods, endpoints: &endpoints, node_ips: &[], secure_port: None })
}

/// Returns `ready`, `serving` and `terminating` of each endpoint of a slice.
fn conditions(slice: &Value) -> Vec<[bool; 3]> {
    let flags = |endpoint: &Value| ["ready", "serving", "terminating"].map(|name| endpoint["conditions"][name] == true);
    slice["endpoints"].as_array().unwrap().iter().map(flags).collect()
}

fn pods_in_every_state() -> Vec<Value> {
    vec![
        pod(1, true),
        pod(2, false),
        with(pod(3, true), "metadata", "deletionTimestamp", json!("2026-01-01T00:00:00Z")),
        with(pod(4, true), "status", "phase", json!("Succeeded")),
        with(pod(5, true), "status", "podIP", Value::Null),
        with(pod(6, true), "metadata", "labels", json!({"app": "other"})),
    ]
}

// spec: NET-03
#[test]
fn conditions_follow_readiness_and_termination() {
    let plan = plan_for(selecting(json!(8080)), pods_in_every_state(), vec![]);
    assert_eq!(conditions(&plan.slices[0]), [[true, true, false], [false, false, false], [false, true, true]]);
    assert_eq!(plan.slices[0]["ports"], json!([{"name": "", "port": 8080, "protocol": "TCP"}]));
    let address = |number: u32| {
        let target = json!({"kind": "Pod", "namespace": "default", "name": format!("p{number}"), "uid": "u"});
        json!({"ip": format!("127.1.0.{number}"), "nodeName": "node", "targetRef": target})
    };
    let ports = json!([{"port": 8080, "protocol": "TCP"}]);
    let subset = json!({"addresses": [address(1)], "notReadyAddresses": [address(2)], "ports": ports});
    assert_eq!(plan.endpoints[0]["subsets"], json!([subset]));
}

// spec: NET-03
#[test]
fn publish_not_ready_addresses_marks_all_ready() {
    let service = with(selecting(json!(8080)), "spec", "publishNotReadyAddresses", json!(true));
    let plan = plan_for(service, pods_in_every_state(), vec![]);
    assert_eq!(conditions(&plan.slices[0]), [[true, true, false], [true, false, false], [true, true, true]]);
    assert_eq!(plan.endpoints[0]["subsets"][0]["addresses"].as_array().unwrap().len(), 3);
}

#[test]
fn named_ports_resolve_per_pod() {
    let sidecar = json!({"restartPolicy": "Always", "ports": [{"name": "http", "containerPort": 9000}]});
    let udp = json!({"ports": [{"name": "http", "containerPort": 1, "protocol": "UDP"}]});
    let other = with(pod(2, true), "spec", "containers", json!([udp]));
    let pods = vec![pod(1, true), with(other.clone(), "spec", "initContainers", json!([sidecar])), other];
    let plan = plan_for(selecting(json!("http")), pods, vec![]);
    let ports: Vec<_> = plan.slices.iter().map(|slice| slice["ports"][0]["port"].as_i64()).collect();
    assert_eq!(ports, [None, Some(8001), Some(9000)]);
    assert_ne!(plan.slices[0]["metadata"]["name"], plan.slices[1]["metadata"]["name"]);
}

#[test]
fn headless_service_publishes_hostnames() {
    let named = with(pod(1, true), "spec", "hostname", json!("one"));
    let pods = vec![with(named.clone(), "spec", "subdomain", json!("web")), named];
    let plan = plan_for(service(json!({"clusterIP": "None", "selector": {"app": "web"}})), pods, vec![]);
    let slice = &plan.slices[0];
    assert_eq!([&slice["endpoints"][0]["hostname"], &slice["endpoints"][1]["hostname"]], [&json!("one"), &Value::Null]);
    let labels = json!({
        "tier": "front",
        "service.kubernetes.io/headless": "",
        "kubernetes.io/service-name": "web",
        "endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io",
    });
    assert_eq!(slice["metadata"]["labels"], labels);
    assert_eq!(slice["metadata"]["ownerReferences"][0]["uid"], "s");
}

#[test]
fn slice_keeps_its_name_and_size_limit() {
    let empty = plan_for(selecting(json!(80)), vec![], vec![]);
    let full = plan_for(selecting(json!(80)), (0..1001).map(|number| pod(number, true)).collect(), vec![]);
    assert_eq!(full.slices.iter().map(|slice| conditions(slice).len()).collect::<Vec<_>>(), [1000, 1]);
    assert_eq!(empty.slices[0]["metadata"]["name"], full.slices[0]["metadata"]["name"]);
    assert_eq!(updated(&empty.slices[0], &empty.slices[0]), None);
    assert_eq!(updated(&empty.slices[0], &full.slices[0]).as_ref(), Some(&full.slices[0]));
}

#[test]
fn only_client_endpoints_are_mirrored() {
    let subset = json!({"addresses": [{"ip": "192.0.2.1"}], "notReadyAddresses": [{"ip": "2001:db8::1"}]});
    let endpoints = json!({"kind": "Endpoints", "metadata": {"name": "web", "uid": "e"}, "subsets": [subset]});
    let plan = plan_for(service(json!({})), vec![], vec![endpoints.clone()]);
    let summary = |slice: &Value| json!([slice["addressType"], slice["endpoints"][0]["conditions"]]);
    let expected = [json!(["IPv4", {"ready": true}]), json!(["IPv6", {"ready": false}])];
    assert_eq!(plan.slices.iter().map(summary).collect::<Vec<_>>(), expected);
    assert!(plan.endpoints.is_empty());
    for labels in [
        json!({"endpointslice.kubernetes.io/skip-mirror": "true"}),
        json!({"endpoints.kubernetes.io/managed-by": "endpoint-controller"}),
    ] {
        let skipped = with(endpoints.clone(), "metadata", "labels", labels);
        assert!(plan_for(service(json!({})), vec![], vec![skipped]).slices.is_empty());
    }
}

#[test]
fn external_name_has_no_endpoints() {
    let plan = plan_for(with(selecting(json!(80)), "spec", "type", json!("ExternalName")), vec![pod(1, true)], vec![]);
    assert!(plan.endpoints.is_empty() && plan.slices.is_empty());
}
