//! Outages of the link, crashes during them, and the loss of the store.

use std::time::Duration;

use husk_apiserver::{CONFIG_MAPS, PODS};
use husk_control_plane::{ControlPlane, Options};
use serde_json::{Value, json};

use crate::device::{
    CLUSTER_PODS, Device, IDLE, LEASE, NODE, condition, has_event, is_gone, is_ready, mount, observe, pod_path, until,
};

const DEFAULT: &str = "/api/v1/namespaces/default";

/// Creates a pod that, if it has a token, writes its setting and one `x` for each start to `/out/starts`.
fn create_counter(plane: &ControlPlane, device: &Device) {
    plane.create(&format!("{DEFAULT}/configmaps"), &json!({"metadata": {"name": "settings"}, "data": {"mode": "m"}}));
    let script = format!(
        "echo -n x >> /scratch/count; test -s /var/run/secrets/kubernetes.io/serviceaccount/token && \
         echo $(cat /settings/mode /scratch/count) > /out/starts; {IDLE}"
    );
    let mut pod = device.pod("counter", &script);
    mount(&mut pod, "settings", json!({"configMap": {"name": "settings"}}));
    mount(&mut pod, "scratch", json!({"emptyDir": {}}));
    pod["spec"]["runtimeClassName"] = "husk-offline".into();
    plane.create(CLUSTER_PODS, &pod);
    until("the first start", || device.output("starts"), |starts| starts == "mx");
}

/// Returns the median of the traffic between two renewals of the lease.
fn bytes_per_renewal(plane: &ControlPlane, device: &Device) -> u64 {
    let mut lease = Value::Null;
    let mut next_total = || {
        lease = observe(plane, LEASE, |new| new["spec"] != lease["spec"]);
        device.link.bytes()
    };
    let totals: Vec<u64> = (0..12).map(|_| next_total()).collect();
    let mut steps: Vec<u64> = totals.windows(2).map(|pair| pair[1] - pair[0]).collect();
    steps.sort_unstable();
    println!("bytes per renewal: {steps:?}");
    steps[steps.len() / 2]
}

// spec: PHASE-11
#[test]
fn pods_outlive_an_outage() {
    let Some(plane) = ControlPlane::try_start(Options { scheduler: false, ..Options::default() }) else { return };
    let mut device = Device::new(&plane);
    (device.cluster.settings.metered, device.cluster.settings.lease_interval) = (true, Some(Duration::from_secs(1)));
    device.start();
    observe(&plane, NODE, is_ready);
    create_counter(&plane, &device);
    for name in ["evicted", "forced"] {
        plane.create(CLUSTER_PODS, &device.pod(name, IDLE));
    }
    for name in ["counter", "evicted", "forced"] {
        observe(&plane, &pod_path(name), is_ready);
    }
    let before = device.ready("counter");
    // With TCP/IP headers, 1000 bytes every 30 s amount to 110 MB in 30 days.
    let bytes = bytes_per_renewal(&plane, &device);
    assert!(bytes < 1000, "{bytes} bytes per renewal of the lease");

    device.link.cut();
    device.kill();
    device.start();
    until("the second start", || device.output("starts"), |starts| starts == "mxx");
    let after = device.ready("counter");
    assert_eq!(after["metadata"]["uid"], before["metadata"]["uid"]);
    assert_eq!(after["status"]["podIP"], before["status"]["podIP"]);
    device.ready("evicted");
    device.ready("forced");

    // The control plane marks the pods as unready. It evicts none while all its nodes are silent, so the test does.
    let tolerations = plane.get(&pod_path("counter"))["spec"]["tolerations"].take();
    assert!(tolerations.as_array().expect("a list").iter().all(|each| each["tolerationSeconds"].is_null()));
    observe(&plane, NODE, |node| condition(node, "Ready") == "Unknown");
    observe(&plane, &pod_path("counter"), |pod| !is_ready(pod));
    plane.delete(&pod_path("evicted"));
    plane.delete(&format!("{}?gracePeriodSeconds=0", pod_path("forced")));
    let unseen: Vec<String> = (0..10).map(|n| format!("unseen-{n}")).collect();
    for name in &unseen {
        plane.create(CLUSTER_PODS, &device.pod(name, "echo yes > /out/unseen"));
        plane.delete(&pod_path(name));
    }

    device.link.restore();
    observe(&plane, NODE, is_ready);
    let reported = observe(&plane, &pod_path("counter"), is_ready);
    assert_eq!(reported["status"]["containerStatuses"][0]["restartCount"], 1);
    for name in unseen.iter().map(String::as_str).chain(["evicted", "forced"]) {
        observe(&plane, &pod_path(name), is_gone);
        until("the replica's removal", || device.get(&PODS, name), Value::is_null);
    }
    assert_eq!((device.output("evicted.stopped"), device.output("forced.stopped")), (json!("yes"), json!("yes")));
    assert_eq!((device.output("unseen"), device.output("starts")), (Value::Null, json!("mxx")));
    observe(&plane, &format!("{DEFAULT}/events"), |events| has_event(events, "device", "ClusterUnreachable"));
}

#[test]
fn lost_store_is_not_an_empty_pod_list() {
    let Some(plane) = ControlPlane::try_start(Options { scheduler: false, ..Options::default() }) else { return };
    let mut device = Device::new(&plane);
    device.start();
    observe(&plane, NODE, is_ready);
    create_counter(&plane, &device);
    let mut once = device.pod("once", &format!("echo -n x >> /out/once; {IDLE}"));
    once["spec"]["restartPolicy"] = "Never".into();
    plane.create(CLUSTER_PODS, &once);
    until("the pod that runs once", || device.output("once"), Value::is_string);
    observe(&plane, &pod_path("once"), is_ready);
    let uid = observe(&plane, &pod_path("counter"), is_ready)["metadata"]["uid"].take();

    device.link.cut();
    device.kill();
    std::fs::remove_file(device.store()).expect("removed");
    device.start();
    device.link.restore();
    until("the start with the old volume", || device.output("starts"), |starts| starts == "mxx");
    assert_eq!(observe(&plane, &pod_path("counter"), is_ready)["metadata"]["uid"], uid);
    observe(&plane, &pod_path("once"), |pod| pod["status"]["phase"] == "Failed");
    assert_eq!(device.output("once"), "x");

    // Leaving the cluster ends its pods, even without a link.
    device.ready("counter");
    device.link.cut();
    device.cluster.join.leave().expect("left");
    until("the replica's removal", || device.get(&PODS, "counter"), Value::is_null);
    until("the ConfigMap's removal", || device.get(&CONFIG_MAPS, "settings"), Value::is_null);
    assert_eq!(device.output("counter.stopped"), "yes");
}
