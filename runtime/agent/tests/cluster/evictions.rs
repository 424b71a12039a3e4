//! Evictions of the cluster's pods, with and without a connection.

use husk_api::replica::RESTART_IF_EVICTED;
use husk_apiserver::PODS;
use husk_control_plane::{ControlPlane, Options};
use serde_json::{Value, json};

use crate::cluster::device::{
    CLUSTER_PODS, DEFAULT, Device, NODE, has_event, is_ready, mount, observe, pod_path, until,
};

/// Returns a pod that is ready if its init container has prepared its volume, and overfills that volume on request.
fn buffer(device: &Device, name: &str) -> Value {
    let script = "until rm /out/$HOSTNAME; do sleep 1; done; yes | head -c 200000 > /queue/data; sleep 999";
    let mut pod = device.pod(name, script);
    mount(&mut pod, "queue", json!({"emptyDir": {"sizeLimit": "100Ki"}}));

    let spec = &mut pod["spec"];
    spec["initContainers"] = spec["containers"].clone();
    spec["initContainers"][0]["name"] = "prepare".into();
    spec["initContainers"][0]["command"] = json!(["touch", "/queue/prepared"]);
    spec["containers"][0]["readinessProbe"] =
        json!({"exec": {"command": ["cat", "/queue/prepared"]}, "periodSeconds": 1, "timeoutSeconds": 30});
    pod
}

fn evict(device: &Device, name: &str) {
    std::fs::write(device.dir.path().join("out").join(name), "").expect("written");
    until("the eviction", || device.get(&PODS, name), |pod| pod["status"]["reason"] == "Evicted");
}

fn restarts(pod: &Value) -> &Value {
    &pod["status"]["containerStatuses"][0]["restartCount"]
}

#[test]
fn only_pods_evicted_offline_start_again() {
    let Some(plane) = ControlPlane::try_start(Options { scheduler: false, ..Options::default() }) else { return };
    let mut device = Device::new(&plane);
    device.start();
    observe(&plane, NODE, is_ready);
    for name in ["online", "offline"] {
        plane.create(CLUSTER_PODS, &buffer(&device, name));
        observe(&plane, &pod_path(name), is_ready);
    }

    evict(&device, "online");
    let is_final = |pod: &Value| pod["metadata"]["annotations"][RESTART_IF_EVICTED].is_null();
    until("the report of the eviction", || device.get(&PODS, "online"), is_final);

    device.link.cut();
    evict(&device, "offline");
    assert_eq!(restarts(&device.ready("offline")), 1);

    evict(&device, "offline");
    device.kill();
    device.start();
    device.ready("offline");
    assert_eq!(device.get(&PODS, "online")["status"]["reason"], "Evicted");

    device.link.restore();
    let reported = observe(&plane, &pod_path("offline"), |pod| is_ready(pod) && restarts(pod) == 2);
    assert_eq!((&reported["status"]["phase"], &reported["status"]["reason"]), (&json!("Running"), &Value::Null));
    observe(&plane, &format!("{DEFAULT}/events"), |events| has_event(events, "offline", "Readmitted"));
}
