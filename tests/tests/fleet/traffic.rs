//! Counts of the requests and bytes that make up a node's traffic. `cargo xtask bench fleet` measures the totals.

use husk_control_plane::{Options, wait_for};
use husk_test_support::world::PODS;
use serde_json::json;

use crate::fleet::plant::{DAEMON_SETS, Plant, report};

/// Returns the number of patches that the API server has received for a resource and its subresources.
fn patches(plant: &Plant, resource: &str) -> u64 {
    let metrics = plant.fleet.plane.get("/metrics");
    let label = format!(",resource=\"{resource}\"");
    let lines = metrics.as_str().expect("text").lines().filter(|line| {
        line.starts_with("apiserver_request_total") && line.contains(&label) && line.contains("\"PATCH\"")
    });
    lines.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum()
}

#[test]
fn metered_rollout_has_few_writes() {
    let controller_args = vec!["--node-monitor-grace-period=1h".into()];
    let Some(plant) = Plant::start(Options { controller_args, ..Options::default() }) else { return };
    plant.release(1, &["old"]);
    plant.release(2, &["old"]);
    let device = plant.add_device("pump-1", &json!({"cluster": {"metered": true, "leaseInterval": "5m"}}));
    plant.deploy("1", "true", json!({}));
    let old = plant.wait_for_ready("1", 1).remove(0);

    let bytes_before = device.link.bytes();
    let patches_before = patches(&plant, "pods");
    let spec =
        json!({"automountServiceAccountToken": false, "containers": [{"name": "meter", "image": plant.image("2")}]});
    plant.fleet.plane.patch(&format!("{DAEMON_SETS}/meter"), &json!({"spec": {"template": {"spec": spec}}}));
    plant.wait_for_ready("2", 1);

    // On a slow machine, the node also reports that the pod is starting.
    let bytes = device.link.bytes() - bytes_before;
    let statuses = (patches(&plant, "pods") - patches_before).max(1);
    report(&format!("a metered rollout: {bytes} bytes with the API server, {statuses} statuses"));
    assert!(bytes < 21_000 + 9000 * statuses, "{bytes} bytes with {statuses} statuses");
    assert_eq!(plant.fleet.plane.get("/api/v1/events?fieldSelector=reason=Started")["items"], json!([]));

    // The watch leaves the old name out for a while. The second pod takes it past the creation of the first.
    let name = old["metadata"]["name"].as_str().expect("a name");
    let spec = json!({"nodeName": "pump-1", "containers": [{"name": "meter", "image": plant.image("2")}]});
    for name in [name, "later"] {
        plant.fleet.plane.create(PODS, &json!({"metadata": {"name": name}, "spec": spec}));
    }
    plant.fleet.ready_pod(name);
}

#[test]
fn pod_from_protobuf_equals_its_json() {
    let Some(plant) = Plant::start(Options::default()) else { return };
    plant.release(1, &["old"]);
    let device = plant.add_device("pump-1", &json!({}));
    plant.wait_for_node("pump-1");

    let container = json!({
        "args": ["", "a"],
        "env": [{"name": "EMPTY"}, {"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}],
        "ports": [{"name": "http", "containerPort": 8080}],
        "readinessProbe": {"httpGet": {"port": "http"}, "periodSeconds": 1},
        "resources": {"limits": {"memory": "32Mi"}, "requests": {"cpu": "0"}},
        "securityContext": {"runAsUser": 0, "readOnlyRootFilesystem": false},
    });
    plant.deploy("1", "true", container);

    let pod = plant.wait_for_ready("1", 1).remove(0);
    let replicas = device.world.get(PODS).expect("a response").ok();
    assert_eq!(replicas["items"][0]["spec"], pod["spec"]);
}

#[test]
fn lease_renewal_is_small() {
    const RENEWALS: u64 = 40;
    let Some(plant) = Plant::start(Options::default()) else { return };
    let device = plant.add_device("pump-1", &json!({"cluster": {"leaseInterval": "250ms"}}));
    plant.wait_for_node("pump-1");

    let bytes_per_renewal = |_| {
        let bytes = device.link.bytes();
        let first = patches(&plant, "leases");
        let count = wait_for("renewals", || Some(patches(&plant, "leases") - first).filter(|count| *count >= RENEWALS));
        (device.link.bytes() - bytes) / count
    };

    // The first series may include the rest of the registration.
    let series = (0..5).map(bytes_per_renewal);
    assert!(series.inspect(|bytes| report(&format!("a renewal of the lease: {bytes} bytes"))).any(|bytes| bytes < 620));
}
