//! Rollouts in which a device keeps the old pod until it can start the new one, and the bytes that they take.

use std::fs;
use std::time::{Duration, Instant};

use husk_control_plane::{Options, wait_for};
use husk_test_support::wait::Wait;
use husk_test_support::world::{PODS, restarts};
use serde_json::{Value, json};

use crate::fleet::plant::{DAEMON_SETS, Device, Plant, SLOW, report, served_version};

const PORT: u16 = 8099;
const ADC: &str = "adc.husk.dev/light";

/// Starts a device on which version 1 runs, with a host port and a peripheral.
fn running(patience: &str) -> Option<(Plant, Device)> {
    let plant = Plant::start(Options::default())?;
    fs::create_dir(plant.path("adc")).expect("created");
    plant.write("adc/in_voltage0_raw", "7\n");
    plant.write("adc/in_voltage_scale", "0.5\n");
    plant.release(1, &["old"]);

    let device =
        plant.add_device("pump-1", &json!({"devices": {ADC: {"device": plant.path("adc"), "channel": "voltage0"}}}));
    let ports = json!([{"containerPort": 8080, "hostPort": PORT}]);
    plant.deploy(
        "1",
        patience,
        json!({"imagePullPolicy": "Always", "ports": ports, "resources": {"limits": {ADC: 1}}}),
    );
    plant.wait_for_ready("1", 1);
    wait_for("version 1", || served_version(PORT));
    Some((plant, device))
}

fn wait_for_reason(plant: &Plant, tag: &str, reason: &str) -> Value {
    wait_for(reason, || plant.pods(tag).pop().filter(|pod| pod["status"]["reason"] == reason))
}

fn wait_for_no_pods(device: &Device) {
    wait_for("the end of the pod", || {
        device.world.get(PODS).map(|list| list.ok()).filter(|list| list["items"][0].is_null())
    });
}

/// Polls the host port until it serves `version`, and returns the time from the last answer of its predecessor.
fn downtime(version: u32) -> Duration {
    let mut last_answer = Instant::now();

    Wait::DEFAULT.interval(Duration::from_millis(10)).until(&format!("version {version} responds"), || {
        if served_version(PORT)? == version {
            return Some(last_answer.elapsed());
        }
        last_answer = Instant::now();
        None
    })
}

#[test]
fn old_pod_serves_until_the_new_one_has_arrived() {
    let Some((plant, device)) = running("true") else { return };
    plant.release(2, &["old"]);
    let before = plant.downloads.bytes();
    plant.downloads.limit(SLOW);
    device.link.limit(SLOW);

    plant.set_image("2");
    let downtime = downtime(2);
    let bytes = plant.downloads.bytes() - before;
    let module = fs::metadata(plant.path("meter.wasm")).expect("a module").len();
    report(&format!("module of {module} bytes: {bytes} bytes to and from the registry, {downtime:?} of downtime"));
    assert!(bytes < 30_000, "{bytes} bytes for a change of one line");

    let pod = plant.wait_for_ready("2", 1).remove(0);
    assert_eq!((&pod["status"]["reason"], &pod["status"]["podIP"], restarts(&pod)), (&Value::Null, &Value::Null, 0));
    assert_eq!(pod["metadata"]["annotations"]["husk.dev/local-ip"], device.running()[0]["status"]["podIP"]);
    wait_for("the old replica to go", || {
        device.world.get(PODS).map(|list| list.ok()).filter(|list| list["items"][1].is_null())
    });
}

#[test]
fn old_pod_outlives_a_mistyped_tag_an_outage_and_a_power_cut() {
    let Some((plant, mut device)) = running("8s") else { return };
    let uid = device.running()[0]["metadata"]["uid"].clone();
    let assert_old_pod_runs = |device: &Device| {
        wait_for("version 1", || served_version(PORT).filter(|version| *version == 1));
        assert_eq!(wait_for("a ready pod", || device.running().pop())["metadata"]["uid"], uid);
    };

    device.link.cut();
    plant.set_image("typo");
    wait_for("the deletion", || plant.pods("1").is_empty().then_some(()));
    device.link.restore();
    let message = wait_for_reason(&plant, "typo", "PreparationFailed")["status"]["message"].to_string();
    assert!(message.contains("meter:typo") && message.contains("keeps running"), "{message}");
    assert_old_pod_runs(&device);

    // A missing ConfigMap would also leave the device with nothing.
    plant.release(2, &["old"]);
    let container =
        json!({"name": "meter", "image": plant.image("2"), "envFrom": [{"configMapRef": {"name": "late"}}]});
    let patch = json!({"spec": {"template": {"spec": {"containers": [container]}}}});
    plant.fleet.kubectl().ok(&["patch", "daemonset", "meter", "-p", &patch.to_string()]);
    assert!(wait_for_reason(&plant, "2", "PreparationFailed")["status"]["message"].to_string().contains("late"));

    device.link.cut();
    device.world.kill();
    device.start();
    assert_old_pod_runs(&device);

    device.link.restore();
    plant.fleet.plane.create("/api/v1/namespaces/default/configmaps", &json!({"metadata": {"name": "late"}}));
    plant.wait_for_ready("2", 1);
    wait_for("version 2", || served_version(PORT).filter(|version| *version == 2));
}

#[test]
fn real_deletions_are_honoured() {
    let Some((plant, device)) = running("5s") else { return };
    let name = |pod: &Value| pod["metadata"]["name"].as_str().expect("a name").to_owned();
    let has_hand_over = |pod: &str| {
        let events =
            plant.fleet.plane.get(&format!("/api/v1/events?fieldSelector=reason=HandOver,involvedObject.name={pod}"));
        events["items"][0].is_object()
    };

    let first = name(&plant.pods("1")[0]);
    plant.fleet.kubectl().ok(&["delete", "pod", &first, "--now"]);
    let second = name(&plant.wait_for_ready("1", 1)[0]);
    assert!(!has_hand_over(&first));

    plant.fleet.plane.delete(&format!("{DAEMON_SETS}/meter"));
    wait_for("the hand-over", || has_hand_over(&second).then_some(()));
    wait_for_no_pods(&device);
    assert_eq!(served_version(PORT), None);
}

#[test]
fn deleted_pod_stops_on_a_tainted_node() {
    let Some((plant, device)) = running("3s") else { return };

    plant.fleet.kubectl().ok(&["taint", "node", "pump-1", "retired=yes:NoSchedule"]);
    plant.fleet.kubectl().ok(&["delete", "pod", "-l", "app=meter"]);
    wait_for_no_pods(&device);
    assert_eq!(served_version(PORT), None);
}

#[test]
fn deleted_pod_of_a_stateful_set_stops_on_a_cordoned_node() {
    let Some((plant, device)) = running_stateful_set("3s") else { return };

    plant.fleet.kubectl().ok(&["cordon", "pump-1"]);
    plant.fleet.kubectl().ok(&["delete", "pod", "meter-0"]);
    wait_for_no_pods(&device);
    assert_eq!(served_version(PORT), None);

    plant.fleet.kubectl().ok(&["uncordon", "pump-1"]);
    plant.wait_for_ready("1", 1);
}

/// Starts a device on which a StatefulSet runs version 1.
fn running_stateful_set(patience: &str) -> Option<(Plant, Device)> {
    let plant = Plant::start(Options::default())?;
    plant.release(1, &["old"]);
    let device = plant.add_device("pump-1", &json!({}));

    let labels = json!({"app": "meter"});
    let container =
        json!({"name": "meter", "image": plant.image("1"), "ports": [{"containerPort": 8080, "hostPort": PORT}]});
    let template = json!({
        "metadata": {"labels": labels, "annotations": {"husk.dev/hand-over": patience}},
        "spec": {"runtimeClassName": "husk-offline", "containers": [container]},
    });
    let set =
        json!({"metadata": {"name": "meter"}, "spec": {"selector": {"matchLabels": labels}, "template": template}});
    plant.fleet.plane.create("/apis/apps/v1/namespaces/default/statefulsets", &set);
    plant.wait_for_ready("1", 1);
    Some((plant, device))
}

#[test]
fn stateful_set_hands_over_under_the_same_name() {
    let Some((plant, _device)) = running_stateful_set("true") else { return };

    plant.fleet.kubectl().ok(&["set", "image", "statefulset/meter", &format!("meter={}", plant.image("2"))]);
    wait_for_reason(&plant, "2", "PreparationFailed");
    assert_eq!(served_version(PORT), Some(1));

    plant.release(2, &["old"]);
    assert_eq!(plant.wait_for_ready("2", 1)[0]["metadata"]["name"], "meter-0");
    wait_for("version 2", || served_version(PORT).filter(|version| *version == 2));
}

#[test]
fn reconnection_does_not_list_unrelated_services_again() {
    let Some(plant) = Plant::start(Options::default()) else { return };
    let plane = &plant.fleet.plane;
    let add_service = |name: &str| {
        let service = json!({"metadata": {"name": name}, "spec": {"selector": {"app": name}, "ports": [{"port": 80}]}});
        plane.create("/api/v1/namespaces/kube-system/services", &service);
    };
    plant.release(1, &["old"]);
    let device = plant.add_device("pump-1", &json!({"cluster": {"metered": true}}));
    let has_service = |name: &str| {
        device.world.get(&format!("/api/v1/namespaces/kube-system/services/{name}")).filter(|it| it.code == 200)
    };
    plant.deploy("1", "true", json!({}));
    plant.wait_for_ready("1", 1);

    // The API server does not compress a list of the first size.
    for (from, to) in [(0, 70), (70, 150)] {
        (from..to).for_each(|number| add_service(&format!("unrelated-{number}")));
        wait_for("the Services", || has_service(&format!("unrelated-{}", to - 1)));

        device.link.cut();
        add_service(&format!("missed-{to}"));
        let before = device.link.bytes();
        device.link.restore();
        wait_for("the missed Service", || has_service(&format!("missed-{to}")));

        let mut last = 0;
        wait_for("the end of the traffic", || {
            std::thread::sleep(Duration::from_secs(4));
            (std::mem::replace(&mut last, device.link.bytes()) == last).then_some(())
        });
        report(&format!("a reconnection with {to} Services: {} bytes", last - before));
        assert!(last - before < 80_000, "{} bytes", last - before);
    }
}
