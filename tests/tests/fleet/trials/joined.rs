//! Hand-overs and trials on a node of a real cluster.

use std::fs;

use husk_control_plane::{Options, wait_for};
use husk_test_support::world::is_ready;
use serde_json::{Value, json};

use super::{
    bad_images, crash, ends, local_pods, map, mistakes, poller, reading, runs, secret, state, waits, without_trial,
    workload,
};
use crate::fleet::plant::{DAEMON_SETS, Device, Plant};

const NODE: &str = "pump-1";

fn start() -> Option<(Plant, Device)> {
    let plant = Plant::start(Options::default())?;
    let device = plant.add_device(NODE, &json!({"images": bad_images(&plant.path(""))}));
    apply(&plant, &[secret("pass")]);
    Some((plant, device))
}

fn apply(plant: &Plant, objects: &[Value]) {
    plant.write("applied.json", &json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string());
    plant.fleet.kubectl().ok(&["apply", "--validate=false", "-f", &plant.path("applied.json").to_string_lossy()]);
}

fn cut_power(device: &mut Device) {
    device.world.kill();
    device.start();
}

/// Waits for the cluster's pod of a release.
fn reported(plant: &Plant, name: &str, release: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
    let matches = |pod: &Value| pod["metadata"]["annotations"]["release"] == release && is_wanted(pod);
    wait_for(&format!("the status of release {release} of {name}"), || plant.fleet.pods(name).into_iter().find(matches))
}

fn held_pods(plant: &Plant) -> Vec<Value> {
    let node = plant.fleet.node(NODE).unwrap_or_default();
    serde_json::from_str(node["metadata"]["annotations"]["husk.dev/held-pods"].as_str().unwrap_or("[]"))
        .expect("a list")
}

#[test]
fn bad_releases_leave_the_good_one_until_it_is_deleted() {
    let Some((plant, mut device)) = start() else { return };
    let all = mistakes();
    apply(&plant, &Vec::from_iter(all.iter().map(|(name, _)| workload("DaemonSet", name, "1", &json!({})))));
    let good = Vec::from_iter(all.iter().map(|(name, _)| reported(&plant, name, "1", |pod| state(pod) == "True")));

    apply(&plant, &Vec::from_iter(all.iter().map(|(name, mistake)| workload("DaemonSet", name, "2", mistake))));
    for (name, _) in &all[6..] {
        let has_failed =
            |pod: &Value| matches!(pod["status"]["reason"].as_str(), Some("Reverted" | "PreparationFailed"));
        assert!(!is_ready(&reported(&plant, name, "2", has_failed)));
    }
    for pod in &good {
        let labels = &pod["metadata"]["labels"];
        let is_good = |held: &Value| held["revision"] == labels["controller-revision-hash"] && held["ready"] == true;
        wait_for(&format!("the report of {labels}"), || held_pods(&plant).into_iter().find(is_good));
    }

    device.link.cut();
    cut_power(&mut device);
    let running = wait_for("all workloads", || Some(device.running()).filter(|pods| pods.len() == all.len()));
    assert!(running.iter().all(|pod| pod["metadata"]["annotations"]["release"] == "1"));
    for old in &good[..12] {
        assert!(running.iter().any(|pod| pod["metadata"]["uid"] == old["metadata"]["uid"]), "interrupted: {old}");
    }

    device.link.restore();
    plant.fleet.plane.delete(DAEMON_SETS);
    wait_for("the end of all pods", || (device.running().is_empty() && held_pods(&plant).is_empty()).then_some(()));
}

#[test]
fn offline_node_reverts_across_power_cuts() {
    let Some((plant, mut device)) = start() else { return };
    apply(&plant, &[workload("DaemonSet", "app", "1", &reading("pass", "pause"))]);
    runs(&mut device.world, "app", "1", "True");

    // Held, after its key was renamed.
    apply(&plant, &[secret("password"), workload("DaemonSet", "app", "2", &reading("password", "typo"))]);
    reported(&plant, "app", "2", |pod| pod["status"]["reason"] == "PreparationFailed");
    device.link.cut();
    cut_power(&mut device);
    let mut old = runs(&mut device.world, "app", "1", "True");
    device.link.restore();

    for release in ["3", "4"] {
        apply(&plant, &[workload("DaemonSet", "app", release, &reading("password", "trap"))]);
        let is_stopping = |device: &Device, is_wanted: &dyn Fn(&Value) -> bool| {
            let is_live = |pod: &Value| is_wanted(pod) && pod["metadata"]["deletionTimestamp"].is_null();
            (!local_pods(&device.world, "app").iter().any(is_live)).then_some(())
        };

        wait_for("the exchange", || is_stopping(&device, &|pod| pod["metadata"]["uid"] == old["metadata"]["uid"]));
        device.link.cut();
        cut_power(&mut device);
        wait_for("the trial", || is_stopping(&device, &|_| true).is_none().then_some(()));
        cut_power(&mut device);
        wait_for("the verdict", || is_stopping(&device, &|pod| pod["metadata"]["annotations"]["release"] == release));
        cut_power(&mut device);
        old = runs(&mut device.world, "app", "1", "Reverted");

        device.link.restore();
        let pod = reported(&plant, "app", release, |pod| state(pod) == "Reverted");
        assert_eq!([&pod["status"]["phase"], &pod["status"]["reason"]], ["Pending", "Reverted"]);
    }

    plant.fleet.kubectl().ok(&["rollout", "undo", "daemonset/app", "--to-revision=1"]);
    apply(&plant, &[secret("pass")]);
    reported(&plant, "app", "1", |pod| state(pod) == "True");
    wait_for("an empty report", || held_pods(&plant).is_empty().then_some(()));
}

#[test]
fn first_trial_of_each_kind_reverts_and_a_drain_stops_it() {
    const KINDS: [(&str, &str); 3] = [("DaemonSet", "a"), ("Deployment", "b"), ("StatefulSet", "c")];
    let Some((plant, mut device)) = start() else { return };
    let release = |release: &str, changes: &Value| {
        let mut all = KINDS.map(|(kind, name)| workload(kind, name, release, changes));
        all[1]["spec"]["strategy"] = json!({"type": "Recreate"});
        all
    };

    apply(&plant, &release("1", &json!({})).map(without_trial));
    for (_, name) in KINDS {
        reported(&plant, name, "1", is_ready);
    }
    apply(&plant, &release("2", &crash()));
    for (_, name) in KINDS {
        reported(&plant, name, "2", |pod| state(pod) == "Reverted");
        runs(&mut device.world, name, "1", "Reverted");
    }

    plant.fleet.kubectl().ok(&["drain", NODE, "--ignore-daemonsets"]);
    assert_eq!(Vec::from_iter(device.running().iter().map(|pod| &pod["metadata"]["labels"]["app"])), ["a"]);
}

#[test]
fn pod_that_the_cluster_has_lost_is_held() {
    let Some((plant, mut device)) = start() else { return };
    apply(&plant, &[workload("DaemonSet", "app", "1", &json!({}))]);
    let old = runs(&mut device.world, "app", "1", "True");

    // As after the restore of a backup, the node's next list has another pod in place of its own.
    device.world.kill();
    let mut next = workload("DaemonSet", "app", "2", &json!({"container": {"image": "typo"}}));
    apply(&plant, std::slice::from_ref(&next));
    let name = old["metadata"]["name"].as_str().expect("a name");
    plant.fleet.kubectl().ok(&["delete", "pod", name, "--force", "--grace-period=0"]);
    device.start();

    reported(&plant, "app", "2", |pod| pod["status"]["reason"] == "PreparationFailed");
    assert_eq!(runs(&mut device.world, "app", "1", "True")["metadata"]["uid"], old["metadata"]["uid"]);

    // The DaemonSet still exists, but no longer for this node.
    next["spec"]["template"]["spec"]["nodeSelector"] = json!({"site": "other"});
    apply(&plant, &[next]);
    ends(&mut device.world, "app", &old);
}

#[test]
fn edits_and_outages_are_judged_by_the_guests_work() {
    let Some((plant, mut device)) = start() else { return };
    super::play_edits_and_outages(
        &mut device.world,
        &|_, object| apply(&plant, std::slice::from_ref(object)),
        &|_, pod| {
            reported(&plant, "app", "wrong", |pod| state(pod) == "Reverted");
            Some(plant.fleet.kubectl().ok(&["logs", pod]))
        },
    );
}

#[test]
fn compared_release_returns_without_the_link() {
    let Some((plant, mut device)) = start() else { return };
    device.world.seed_code_cache();
    let site = device.world.path("site");
    fs::create_dir(&site).expect("created");
    fs::write(site.join("unit"), "1").expect("written");
    apply(&plant, &[map("1"), poller(&site, "1")]);
    runs(&mut device.world, "app", "1", "True");

    fs::write(site.join("unit"), "off").expect("written");
    apply(&plant, &[poller(&site, "2")]);
    let compared = reported(&plant, "app", "2", |pod| pod["status"]["reason"] == "Comparing");
    assert_eq!(state(&compared), "OnTrial");

    waits(&mut device.world, "app", "2");

    // The next comparison begins and ends on a node that has not seen its cluster since its start.
    device.link.cut();
    cut_power(&mut device);
    runs(&mut device.world, "app", "1", "OnTrial");
    assert_eq!(waits(&mut device.world, "app", "2")["metadata"]["uid"], compared["metadata"]["uid"]);
    fs::write(site.join("unit"), "1").expect("written");
    runs(&mut device.world, "app", "2", "True");

    device.link.restore();
    reported(&plant, "app", "2", |pod| state(pod) == "True" && is_ready(pod));
    wait_for("an empty report", || held_pods(&plant).is_empty().then_some(()));

    // The pod is an ordinary one again, which edits reach.
    apply(&plant, &[map("3")]);
    runs(&mut device.world, "app", "2", "Reverted");
}

#[test]
fn pod_starts_with_its_pruned_secret() {
    let Some((plant, mut device)) = start() else { return };
    apply(&plant, &[workload("DaemonSet", "app", "1", &reading("pass", "pause"))]);
    let first = runs(&mut device.world, "app", "1", "True");

    plant.fleet.kubectl().ok(&["delete", "secret", "broker"]);
    super::restarts_unchanged(&mut device, &first, &|device| &mut device.world, cut_power);
}

#[test]
fn deployment_with_surge_returns_from_its_comparisons() {
    let Some((plant, mut device)) = start() else { return };
    device.world.seed_code_cache();
    let site = device.world.path("site");
    fs::create_dir(&site).expect("created");
    let deployment = |release: &str| {
        let mut deployment = poller(&site, release);
        let probe = json!({"exec": {"command": ["grep", "1", "/site/unit"]}, "periodSeconds": 1});
        deployment["kind"] = "Deployment".into();
        deployment["spec"]["template"]["spec"]["containers"][0]["readinessProbe"] = probe;
        deployment
    };
    fs::write(site.join("unit"), "1").expect("written");
    apply(&plant, &[map("1"), deployment("1")]);
    runs(&mut device.world, "app", "1", "True");

    // The new pod does not become ready, so the old one stays.
    fs::write(site.join("unit"), "off").expect("written");
    apply(&plant, &[deployment("2")]);
    for _ in 0..2 {
        reported(&plant, "app", "2", |pod| pod["status"]["reason"] == "Comparing");
        reported(&plant, "app", "2", |pod| pod["status"]["phase"] == "Running");
    }

    fs::write(site.join("unit"), "1").expect("written");
    reported(&plant, "app", "2", |pod| state(pod) == "True" && is_ready(pod));
    wait_for("the end of the old pod", || (device.running().len() == 1).then_some(()));
}
