//! The Node, its lease and the mirror pods.

use husk_control_plane::{ControlPlane, Options};
use serde_json::{Value, json};

use crate::cluster::device::{Device, IDLE, LEASE, NODE, condition, is_gone, is_ready, observe, pod_path};

const DAEMON_SETS: &str = "/apis/apps/v1/namespaces/default/daemonsets";

#[test]
fn node_is_registered_and_repaired() {
    let Some(plane) = ControlPlane::try_start(Options { scheduler: false, ..Options::default() }) else { return };
    let mut device = Device::new(&plane);
    device.cluster.settings.node_labels.insert("site".into(), "a".into());
    device.cluster.settings.lease_interval = Some(std::time::Duration::from_secs(1));
    let manifest = device.dir.path().join("manifests/fixed.json");
    let mut fixed = device.pod("fixed", IDLE);
    fixed["spec"].as_object_mut().expect("a spec").remove("nodeName");
    std::fs::write(&manifest, fixed.to_string()).expect("written");
    device.start();

    let node = observe(&plane, NODE, |node| is_ready(node) && node["spec"]["taints"][1].is_null());
    assert_eq!(node["spec"]["taints"][0]["key"], "husk.dev/runtime");
    assert_eq!(
        (&node["metadata"]["labels"]["site"], &node["status"]["allocatable"]["pods"]),
        (&json!("a"), &json!("110"))
    );
    let features = node["status"]["declaredFeatures"].as_array();
    let minor = plane.get("/version")["minor"].as_str().and_then(|minor| minor.parse::<u32>().ok());
    // An older API server drops the field.
    assert!(minor < Some(36) || features.is_some_and(|all| all.contains(&json!("ExtendWebSocketsToKubelet"))));
    let is_owned_by =
        |lease: &Value, node: &Value| lease["metadata"]["ownerReferences"][0]["uid"] == node["metadata"]["uid"];
    let lease =
        observe(&plane, LEASE, |lease| is_owned_by(lease, &node) && lease["metadata"]["managedFields"].is_null());
    let renewed = observe(&plane, LEASE, |new| new["spec"]["renewTime"] != lease["spec"]["renewTime"]);
    assert!(renewed["metadata"]["managedFields"].is_null());

    // A DaemonSet like kube-proxy, which tolerates everything, gets no pod.
    let mut template = device.pod("proxy", IDLE);
    template["spec"] = json!({
        "containers": [{"name": "proxy", "image": "kube-proxy"}],
        "tolerations": [{"operator": "Exists"}], "nodeSelector": {"kubernetes.io/os": "linux"},
    });
    let spec = json!({"selector": {"matchLabels": {"app": "proxy"}}, "template": template});
    plane.create(DAEMON_SETS, &json!({"metadata": {"name": "proxy"}, "spec": spec}));
    let set = observe(&plane, &format!("{DAEMON_SETS}/proxy"), |set| set["status"]["observedGeneration"] == 1);
    assert_eq!(set["status"]["desiredNumberScheduled"], 0);

    // The node restores its own conditions, and keeps those of others.
    let conditions = json!([{"type": "Ready", "status": "Unknown"}, {"type": "KernelDeadlock", "status": "False"}]);
    plane.patch(&format!("{NODE}/status"), &json!({"status": {"conditions": conditions}}));
    assert_eq!(condition(&observe(&plane, NODE, is_ready), "KernelDeadlock"), "False");

    // An extended resource of the cluster's Node is allocatable, and the kubelet admits a pod that requests it.
    let set_slots = |slots: Value| {
        plane.patch(&format!("{NODE}/status"), &json!({"status": {"capacity": {"example.com/slot": slots}}}));
        observe(&plane, NODE, |node| node["status"]["allocatable"]["example.com/slot"] == slots);
    };
    set_slots("1".into());
    let mut slotted = device.pod("slotted", IDLE);
    slotted["spec"]["containers"][0]["resources"] = json!({"limits": {"example.com/slot": "1"}});
    plane.create("/api/v1/namespaces/default/pods", &slotted);
    observe(&plane, &pod_path("slotted"), is_ready);
    plane.delete(&pod_path("slotted"));
    observe(&plane, &pod_path("slotted"), is_gone);
    set_slots(Value::Null);

    // A deleted mirror pod is replaced, and the static pod keeps running.
    let path = pod_path("fixed-device");
    let mirror = observe(&plane, &path, is_ready);
    plane.delete(&path);
    let mirror = observe(&plane, &path, |new| is_ready(new) && new["metadata"]["uid"] != mirror["metadata"]["uid"]);
    assert_eq!(mirror["status"]["containerStatuses"][0]["restartCount"], 0);

    // A Node that was deleted during an outage is registered again.
    device.link.cut();
    plane.delete(NODE);
    device.link.restore();
    let node = observe(&plane, NODE, |new| is_ready(new) && new["metadata"]["uid"] != node["metadata"]["uid"]);
    observe(&plane, LEASE, |lease| is_owned_by(lease, &node));
    observe(&plane, &path, |mirror| is_ready(mirror) && is_owned_by(mirror, &node));
    assert!(device.output("fixed-device.stopped").is_null());

    std::fs::remove_file(manifest).expect("removed");
    observe(&plane, &path, is_gone);
}
