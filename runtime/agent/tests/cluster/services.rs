//! The cluster's Services, as its pods on the device see them.

use husk_apiserver::SERVICES;
use husk_control_plane::ControlPlane;
use serde_json::{Value, json};

use crate::cluster::device::{CLUSTER_PODS, DEFAULT, Device, IDLE, is_ready, observe, pod_path, until};

/// The address of a pod on another node. It is only resolved, and nothing is sent to it.
const REMOTE: &str = "192.0.2.7";

pub(crate) fn local_endpoints_come_first(plane: &ControlPlane, device: &Device) {
    plane.create("/api/v1/nodes", &json!({"metadata": {"name": "other"}}));
    let mut remote = device.pod("server", IDLE);
    (remote["metadata"]["name"], remote["spec"]["nodeName"]) = ("remote".into(), "other".into());
    plane.create(CLUSTER_PODS, &remote);
    let status = json!({"phase": "Running", "podIP": REMOTE, "podIPs": [{"ip": REMOTE}]});
    plane.patch(&format!("{}/status", pod_path("remote")), &json!({"status": status}));
    let mut spec = json!({"selector": {"app": "server"}, "ports": [{"port": 80, "targetPort": 8080}]});
    plane.create(&format!("{DEFAULT}/services"), &json!({"metadata": {"name": "server"}, "spec": spec}));
    (spec["clusterIP"], spec["publishNotReadyAddresses"]) = ("None".into(), true.into());
    plane.create(&format!("{DEFAULT}/services"), &json!({"metadata": {"name": "all"}, "spec": spec}));
    until("the Service", || device.get(&SERVICES, "all"), Value::is_object);

    let lookups = "while true; do nslookup all > /out/lookup; mv /out/lookup /out/addresses; sleep 1; done";
    plane.create(CLUSTER_PODS, &device.pod("resolver", lookups));
    let resolves_to = |start: &'static str| move |found: &Value| found.as_str().is_some_and(|all| all.contains(start));
    until("the remote endpoint", || device.output("addresses"), resolves_to(REMOTE));
    plane.create(CLUSTER_PODS, &device.pod("server", "while true; do echo hello | nc -l -p 8080; done"));
    let found = until("the local endpoint", || device.output("addresses"), resolves_to("127."));
    assert!(!resolves_to(REMOTE)(&found), "{found}");

    let script = format!("until nc server 80 < /dev/null | grep hello > /out/reply; do sleep 1; done; {IDLE}");
    plane.create(CLUSTER_PODS, &device.pod("client", &script));
    until("the reply", || device.output("reply"), |reply| reply == "hello");

    observe(plane, &pod_path("server"), is_ready);
    let slices = plane.get("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices").to_string();
    assert!(slices.contains(REMOTE) && !slices.contains("\"127."), "{slices}");
}

pub(crate) fn localhost_server_is_unready_behind_a_service(plane: &ControlPlane, device: &Device) {
    let mut pod = device.pod("loopback", "nc -lk -s 127.0.0.1 -p 8080");
    pod["spec"]["containers"][0]["readinessProbe"] =
        json!({"tcpSocket": {"port": 8080}, "periodSeconds": 1, "timeoutSeconds": 60});
    plane.create(CLUSTER_PODS, &pod);
    observe(plane, &pod_path("loopback"), is_ready);

    let spec = json!({"selector": {"app": "loopback"}, "ports": [{"port": 8080}]});
    plane.create(&format!("{DEFAULT}/services"), &json!({"metadata": {"name": "loopback"}, "spec": spec}));
    observe(plane, &pod_path("loopback"), |pod| !is_ready(pod));

    plane.request("DELETE", &format!("{DEFAULT}/services/loopback"), None);
    observe(plane, &pod_path("loopback"), is_ready);
}

/// The device stores a limited number of Services, but all that are in the namespaces of its pods.
pub(crate) fn own_namespace_resolves_in_a_large_cluster(plane: &ControlPlane, device: &Device) {
    let service = |name: &str, target: &str| json!({"metadata": {"name": name}, "spec": {"type": "ExternalName", "externalName": target}});
    for n in 0..260 {
        plane.create("/api/v1/namespaces/kube-public/services", &service(&format!("s{n}"), "unused.invalid"));
    }
    let namespace = "/api/v1/namespaces/kube-system";
    plane.create(&format!("{namespace}/services"), &service("alias", "server.default.svc.cluster.local"));
    let script = format!("until nc alias 80 < /dev/null | grep hello > /out/alias; do sleep 1; done; {IDLE}");
    plane.create(&format!("{namespace}/pods"), &device.pod("late", &script));
    until("the reply", || device.output("alias"), |reply| reply == "hello");
    let stored = device.local(async |api| api.objects().list(&SERVICES.scope(Some("kube-public"))).await);
    assert!(stored.expect("listed").items.len() < 260);
}
