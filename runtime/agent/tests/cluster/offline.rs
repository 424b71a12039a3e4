//! Outages of the link, crashes during them, and the loss of the store.

use std::time::Duration;

use husk_apiserver::{CONFIG_MAPS, Key, NODES, PODS, Scope};
use husk_cluster::CopyKind;
use husk_control_plane::{ControlPlane, Options};
use serde_json::{Value, json};

use crate::cluster::device::{
    CLUSTER_PODS, DEFAULT, Device, IDLE, LEASE, NODE, condition, has_event, is_gone, is_ready, mount, observe,
    pod_path, until,
};

/// Creates a pod that copies its token to `/out`, and writes its setting and one `x` for each start to `/out/starts`.
fn create_counter(plane: &ControlPlane, device: &Device) {
    plane.create(&format!("{DEFAULT}/configmaps"), &json!({"metadata": {"name": "settings"}, "data": {"mode": "m"}}));
    let script = format!(
        "echo -n x >> /scratch/count; cp /var/run/secrets/kubernetes.io/serviceaccount/token /out && \
         echo $(cat /settings/mode /scratch/count) > /out/starts; {IDLE}"
    );
    let mut pod = device.pod("counter", &script);
    mount(&mut pod, "settings", json!({"configMap": {"name": "settings"}}));
    mount(&mut pod, "scratch", json!({"emptyDir": {}}));
    pod["spec"]["runtimeClassName"] = "husk-offline".into();
    pod["spec"]["tolerations"] = json!([{"key": "site", "operator": "Exists"}]);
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
    let options = Options { scheduler: false, fast_eviction: true, ..Options::default() };
    let Some(plane) = ControlPlane::try_start(options) else { return };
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
    expire_tokens(&device);
    device.kill();
    device.start();
    until("the second start", || device.output("starts"), |starts| starts == "mxx");
    assert_eq!(device.output("token"), "expired");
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

    plane.patch(&format!("{DEFAULT}/configmaps/settings"), &json!({"data": {"mode": "n"}}));
    let mut newer = device.pod("newer", &format!("echo $mode > /out/newer; {IDLE}"));
    newer["spec"]["containers"][0]["envFrom"] = json!([{"configMapRef": {"name": "settings"}}]);
    newer["spec"]["runtimeClassName"] = "husk-offline".into();
    plane.create(CLUSTER_PODS, &newer);

    device.link.restore();
    observe(&plane, NODE, is_ready);
    assert_eq!(until("the new pod", || device.output("newer"), |mode| mode.as_str() > Some("")), "n");
    let reported = observe(&plane, &pod_path("counter"), is_ready);
    assert_eq!(reported["status"]["containerStatuses"][0]["restartCount"], 1);
    for name in unseen.iter().map(String::as_str).chain(["evicted", "forced"]) {
        observe(&plane, &pod_path(name), is_gone);
        until("the replica's removal", || device.get(&PODS, name), Value::is_null);
    }
    assert_eq!((device.output("evicted.stopped"), device.output("forced.stopped")), (json!("yes"), json!("yes")));
    assert_eq!((device.output("unseen"), device.output("starts")), (Value::Null, json!("mxx")));
    observe(&plane, &format!("{DEFAULT}/events"), |events| has_event(events, "device", "ClusterUnreachable"));
    until("new tokens", || tokens(&device).into(), |all| !all.to_string().contains("expired"));

    lost_store_is_not_an_empty_pod_list(&plane, &mut device);
    taints_stop_nothing_offline(&plane, &mut device);
    leaving_ends_the_pods(&device);
}

fn tokens(device: &Device) -> Vec<Value> {
    let scope = Scope { resource: CopyKind::Token.hidden_resource().into(), namespace: None };
    let page = device.local(async |api| api.objects().list(&scope).await).expect("listed");
    page.items.iter().map(|token| Value::clone(token)).collect()
}

/// Replaces the stored tokens with invalid ones that were stored long ago.
fn expire_tokens(device: &Device) {
    for token in tokens(device) {
        let name = token["metadata"]["name"].as_str().expect("a name");
        let key = Key::new(CopyKind::Token.hidden_resource(), "default", name);
        let expire = |token: &mut Value| {
            (token["token"], token["storedAt"]) = ("expired".into(), 0.into());
            true
        };
        device.local(async |api| api.objects().update(&key, expire).await).expect("stored");
    }
}

/// The cluster's taints do not apply to local pods, and those of the device's own Node not to the cluster's pods.
fn taints_stop_nothing_offline(plane: &ControlPlane, device: &mut Device) {
    let mut local = device.pod("local", IDLE);
    local["spec"]["tolerations"] = json!([{"key": "own", "operator": "Exists"}]);
    device.create(&PODS, local);
    device.ready("local");
    let taints = |key: &str| json!([{"key": key, "effect": "NoExecute"}]);
    plane.patch(NODE, &json!({"spec": {"taints": taints("site")}}));
    observe(plane, &pod_path("newer"), is_gone);
    let taint = |node: &mut Value| {
        node["spec"]["taints"] = taints("own");
        true
    };
    device.local(async |api| api.objects().update(&NODES.key("", "device"), taint).await).expect("tainted");

    device.link.cut();
    device.kill();
    device.start();
    until("the start with the taints", || device.output("starts"), |starts| starts == "nxxxx");
    for name in ["counter", "local"] {
        assert!(device.ready(name)["metadata"]["deletionTimestamp"].is_null(), "{name}");
        assert!(device.output(&format!("{name}.stopped")).is_null(), "{name}");
    }
}

fn lost_store_is_not_an_empty_pod_list(plane: &ControlPlane, device: &mut Device) {
    let mut once = device.pod("once", &format!("echo -n x >> /out/once; {IDLE}"));
    (once["spec"]["restartPolicy"], once["spec"]["runtimeClassName"]) = ("Never".into(), "husk-offline".into());
    plane.create(CLUSTER_PODS, &once);
    until("the pod that runs once", || device.output("once"), Value::is_string);
    observe(plane, &pod_path("once"), is_ready);
    let uid = observe(plane, &pod_path("counter"), is_ready)["metadata"]["uid"].take();

    device.link.cut();
    device.kill();
    std::fs::write(device.store().with_file_name("cluster/kubeconfig"), [0; 4096]).expect("damaged");
    for extension in ["redb", "journal-0", "journal-1"] {
        std::fs::write(device.store().with_extension(extension), "").expect("truncated");
    }
    device.start();
    device.link.restore();
    until("the start with the old volume", || device.output("starts"), |starts| starts == "nxxx");
    assert_eq!(observe(plane, &pod_path("counter"), is_ready)["metadata"]["uid"], uid);
    observe(plane, &pod_path("once"), |pod| pod["status"]["phase"] == "Failed");
    assert_eq!(device.output("once"), "x");

    // The loss is reported to the cluster, and can be acknowledged there.
    let node = observe(plane, NODE, |node| condition(node, "StateLost") == "True");
    let lost = node["status"]["conditions"].as_array().into_iter().flatten().find(|it| it["type"] == "StateLost");
    let id = lost.and_then(|lost| lost["message"].as_str()?.rsplit('=').next());
    plane.patch(NODE, &json!({"metadata": {"annotations": {"husk.dev/acknowledge-state-loss": id}}}));
    observe(plane, NODE, |node| condition(node, "StateLost") == "False");
}

/// Leaving the cluster ends its pods, even without a link.
fn leaving_ends_the_pods(device: &Device) {
    device.cluster.join.leave().expect("left");
    until("the replica's removal", || device.get(&PODS, "counter"), Value::is_null);
    until("the ConfigMap's removal", || device.get(&CONFIG_MAPS, "settings"), Value::is_null);
    assert_eq!(device.output("counter.stopped"), "yes");
    until("the tokens' removal", || tokens(device).into(), |all| *all == json!([]));
    device.ready("local");
}
