//! `husk fleet rollout`, and the workloads in `husk fleet status`.

use husk_control_plane::{Options, wait_for};
use serde_json::{Value, json};

use crate::fleet::plant::{DAEMON_SETS, Device, Plant};
use crate::fleet::releases::{Flaw, Release, node_of, running_releases};

const ROLLOUT: &str = "fleet rollout daemonset/meter --timeout 3m";

/// Starts devices on which release 1 has passed its trial.
fn start<const N: usize>(names: [&str; N]) -> Option<(Plant, [Device; N])> {
    let controller_args = ["--node-monitor-grace-period=25s", "--node-monitor-period=2s"].map(String::from).to_vec();
    let plant = Plant::start(Options { controller_args, ..Options::default() })?;
    let devices = names.map(|name| plant.add_device(name, &json!({"cluster": {"leaseInterval": "2s"}})));

    release(&plant, 1, None);
    plant.wait_for_ready("1", N);
    plant.husk(ROLLOUT);
    Some((plant, devices))
}

fn release(plant: &Plant, number: u64, flaw: Option<Flaw>) {
    let release = Release { number, flaw };
    release.publish(plant, &["old"]);
    release.apply(plant);
}

/// Waits until a device runs a release, and `husk fleet status` shows that with this state. Returns the node's row.
#[track_caller]
fn wait_for_version(plant: &Plant, device: &Device, number: u64, state: &str) -> Value {
    wait_for(&format!("release {number} to be {state} on {}", device.name), || {
        let row = plant.status().into_iter().find(|row| row["name"] == device.name)?;
        let is_shown = row["runs"] == json!([format!("meter:{number}")]) && row["workloads"][0]["state"] == state;
        (is_shown && running_releases(device) == [number]).then_some(row)
    })
}

#[test]
fn offline_node_gets_only_a_proven_release() {
    let Some((plant, [away, canary, other])) = start(["pump-1", "pump-2", "pump-3"]) else { return };
    away.link.cut();
    wait_for("the outage", || {
        plant.fleet.node("pump-1").filter(|node| node["spec"].to_string().contains("unreachable"))
    });

    release(&plant, 2, None);
    plant.expect(&format!("{ROLLOUT} -l kubernetes.io/hostname=pump-1"), 1, &["too few nodes"]);
    plant.expect(ROLLOUT, 0, &["canaries: pump-2", "wave: pump-3", "2 of 3 done, 0 failed, 1 offline"]);
    wait_for_version(&plant, &away, 1, "Terminating");

    // The pod that the command has created is like those of the controller.
    let pods = plant.pods("2");
    let [own, theirs] = ["pump-1", "pump-2"].map(|name| pods.iter().find(|pod| node_of(pod) == name).expect("a pod"));
    for field in ["/metadata/labels", "/metadata/ownerReferences", "/spec/tolerations", "/spec/nodeSelector"] {
        assert_eq!(own.pointer(field), theirs.pointer(field), "{field}");
    }

    release(&plant, 3, Some(Flaw::Crash));
    plant.expect(ROLLOUT, 1, &["pump-2: failed: reverted", "a canary has failed", "kubectl rollout undo"]);
    let row = wait_for_version(&plant, &canary, 2, "Restored");
    assert!(row["problems"].to_string().contains("successor meter:3"), "{row}");
    plant.expect("fleet status -o workloads", 0, &["daemonset/meter", "Restored", "Outdated"]);

    away.link.restore();
    wait_for_version(&plant, &away, 2, "Outdated");
    wait_for_version(&plant, &other, 2, "Outdated");

    // A repetition does not cost another node, although `pump-1` now comes first.
    plant.expect(ROLLOUT, 1, &["a canary has failed"]);
    plant.expect(&format!("{ROLLOUT} --retry-failed"), 1, &["canaries: pump-2", "a canary has failed"]);
    assert_eq!(Vec::from_iter(plant.pods("3").iter().map(node_of)), ["pump-2"]);

    plant.fleet.kubectl().ok(&["rollout", "undo", "daemonset/meter"]);
    plant.expect(ROLLOUT, 0, &["wave: pump-2", "3 of 3 done"]);
    wait_for_version(&plant, &canary, 2, "Current");
}

#[test]
fn missing_successor_stops_the_rollout() {
    let Some((plant, [canary, other])) = start(["pump-1", "pump-2"]) else { return };
    let impatient = format!("{ROLLOUT} --retry-time 4s");

    release(&plant, 2, Some(Flaw::MissingServiceAccount));
    for _ in 0..2 {
        plant.expect(&impatient, 1, &["pump-1: failed", "\"absent\" not found", "a canary has failed"]);
    }
    wait_for_version(&plant, &canary, 1, "Held");

    release(&plant, 3, Some(Flaw::MisspeltPeripheral));
    wait_for("the scheduler", || plant.pods("3").pop().filter(|pod| pod["status"].to_string().contains("rs458")));
    plant.expect(&impatient, 1, &["pump-1: failed", "rs458", "a canary has failed"]);
    assert!(wait_for_version(&plant, &canary, 1, "Held")["problems"].to_string().contains("Unschedulable"));
    wait_for_version(&plant, &other, 1, "Outdated");

    // Without a trial on the nodes, the command measures the time.
    let path = format!("{DAEMON_SETS}/meter");
    release(&plant, 4, None);
    let untried = json!({"minReadySeconds": 2, "template": {"metadata": {"annotations": null}}});
    plant.fleet.plane.patch(&path, &json!({"spec": untried}));
    plant.expect(ROLLOUT, 0, &["lacks husk.dev/trial", "must stay so for 2s", "2 of 2 done"]);

    plant.fleet.plane.patch(&path, &json!({"spec": {"updateStrategy": {"type": "RollingUpdate"}}}));
    plant.expect(ROLLOUT, 2, &["kubectl patch daemonset/meter"]);
    plant.expect("fleet rollout meter -n other", 2, &["in namespace other", "not found"]);
    plant.expect("fleet rollout deployment/meter", 2, &["expected a DaemonSet"]);
}
