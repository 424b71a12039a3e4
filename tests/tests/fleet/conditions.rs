//! Failing duties and outdated variables, in `husk fleet status` and `husk fleet rollout`.

use husk_api::json::name;
use husk_control_plane::{Options, wait_for};
use serde_json::json;

use crate::fleet::plant::{Device, Plant};

const ROLLOUT: &str = "fleet rollout daemonset/meter --timeout 5m";

/// Returns the manifests of a guest that logs its password and a report of its duties.
fn manifests(password: &str, report: &str) -> String {
    let script = format!("echo password $PASSWORD; echo husk.dev/working: {report}; sleep 3600");
    let container = json!({
        "name": "meter", "image": "busybox", "command": ["sh", "-c", script], "envFrom": [{"secretRef": {"name": "login"}}],
    });
    let template = json!({
        "metadata": {"labels": {"app": "meter"}, "annotations": {"husk.dev/trial": "3s", "husk.dev/trial-deadline": "30s"}},
        "spec": {
            "runtimeClassName": "husk", "terminationGracePeriodSeconds": 1, "containers": [container],
            "nodeSelector": {"husk.dev/runtime": "wasm"}, "tolerations": [{"key": "husk.dev/runtime", "operator": "Exists"}],
        },
    });

    let spec = json!({"selector": {"matchLabels": {"app": "meter"}}, "updateStrategy": {"type": "OnDelete"}, "template": template});
    let items = json!([
        {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "login"}, "stringData": {"PASSWORD": password}},
        {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "meter"}, "spec": spec},
    ]);
    json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string()
}

fn start<const N: usize>(names: [&str; N]) -> Option<(Plant, [Device; N])> {
    let controller_args = ["--node-monitor-grace-period=25s", "--node-monitor-period=2s"].map(String::from).to_vec();
    let plant = Plant::start(Options { controller_args, ..Options::default() })?;
    let devices = names.map(|name| plant.add_device(name, &json!({"cluster": {"leaseInterval": "2s"}})));

    for device in &devices {
        device.world.seed_code_cache();
        plant.wait_for_node(&device.name);
    }
    Some((plant, devices))
}

#[track_caller]
fn wait_for_password(device: &Device, password: &str) {
    wait_for(&format!("the password {password} on {}", device.name), || {
        let log = device.world.container_log(name(&device.running().pop()?), "meter")?;
        log.contains(&format!("password {password}")).then_some(())
    });
}

/// Waits until one line of a command's output has all these parts.
#[track_caller]
fn wait_for_line(plant: &Plant, command: &str, parts: &[&str]) {
    wait_for(&format!("{parts:?} from {command}"), || {
        plant.husk(command).lines().any(|line| parts.iter().all(|part| line.contains(part))).then_some(())
    });
}

#[test]
fn edited_secret_is_rolled_out() {
    let Some((plant, devices)) = start(["pump-1", "pump-2"]) else { return };
    plant.apply(&manifests("first", "1/1"));
    devices.iter().for_each(|device| wait_for_password(device, "first"));
    assert!(!plant.expect(ROLLOUT, 0, &["2 of 2 done"]).contains("canaries"));

    plant.apply(&manifests("second", "1/1"));
    plant.expect(ROLLOUT, 0, &["pump-1: outdated", "canaries: pump-1", "wave: pump-2", "2 of 2 done"]);
    devices.iter().for_each(|device| wait_for_password(device, "second"));
    assert!(!plant.expect(ROLLOUT, 0, &["2 of 2 done"]).contains("canaries"));

    devices[1].link.cut();
    wait_for_line(&plant, "fleet status", &["pump-2", "Offline"]);
    plant.apply(&manifests("third", "1/1"));
    wait_for_line(&plant, "fleet status", &["pump-1", "Outdated", "daemonset/meter", "login"]);

    let only_offline = format!("{ROLLOUT} -l kubernetes.io/hostname=pump-2 --skip-offline");
    plant.expect(&only_offline, 1, &["pump-2: outdated", "no node has passed"]);
    plant.expect(ROLLOUT, 0, &["1 of 2 done, 0 failed, 1 offline and asked to follow"]);
    devices[1].link.restore();
    devices.iter().for_each(|device| wait_for_password(device, "third"));
}

#[test]
fn dead_meter_is_shown_but_passes_the_rollout() {
    let Some((plant, _devices)) = start(["pump-1"]) else { return };
    plant.roll_out(
        &manifests("first", "1/2 boiler is silent"),
        "",
        0,
        &["pump-1: committed; ", "boiler", "1 of 1 done"],
    );

    for format in ["table", "wide", "workloads"] {
        wait_for_line(
            &plant,
            &format!("fleet status -o {format}"),
            &["pump-1", "Failing", "daemonset/meter", "boiler"],
        );
    }
    plant.expect("fleet status -o json", 0, &[r#""summary": "Failing""#, r#""status": "Ready""#, r#""duties": "#]);
}
