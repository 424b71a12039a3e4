//! Releases that Helm and kustomize render, through `husk fleet rollout -f` and through `kubectl apply`.
//!
//! Both describe a guest that reads a meter's unit from a mounted ConfigMap, and that fails if the unit is `absent`.

use std::process::Command;

use husk_control_plane::{Options, wait_for};
use husk_prerequisites::{HELM, find_program};
use serde_json::json;

use crate::fleet::plant::{Device, Plant};

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fleet/rendered/chart");

#[test]
fn helm_chart_with_a_checksum_changes_safely() {
    let Some(helm) = HELM.check_some(find_program("helm")) else { return };
    let Some(plant) = Plant::start(Options::default()) else { return };

    play(&plant, &|unit| {
        let mut command = Command::new(&helm);
        command.env("HOME", plant.path("")).env("KUBECONFIG", plant.fleet.plane.admin_kubeconfig());
        let output = command.args(["template", "meter", CHART, "--set", &format!("unit={unit}")]).output();

        let output = output.expect("helm starts");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("UTF-8")
    });
}

#[test]
fn generated_config_map_changes_safely() {
    let Some(plant) = Plant::start(Options::default()) else { return };
    plant.write("daemonset.yaml", include_str!("base/daemonset.yaml"));

    play(&plant, &|unit| {
        let generator = json!({"name": "meter", "literals": [format!("unit={unit}")]});
        let kustomization = json!({"resources": ["daemonset.yaml"], "configMapGenerator": [generator]});
        plant.write("kustomization.yaml", &kustomization.to_string());

        plant.fleet.kubectl().ok(&["kustomize", &plant.path("").to_string_lossy()])
    });
}

/// Takes a node through a good and a bad change in each way. `render` returns the manifests for a unit.
fn play(plant: &Plant, render: &dyn Fn(&str) -> String) {
    let device = plant.add_device("pump-1", &json!({}));
    device.world.seed_code_cache();
    plant.wait_for_node(&device.name);

    plant.roll_out(&render("first"), "", 0, &["1 of 1 done"]);
    plant.roll_out(&render("second"), "", 0, &["unit: first -> second", "canaries: pump-1", "1 of 1 done"]);
    wait_for_reading(&device, "second");

    plant.roll_out(&render("absent"), "", 1, &["pump-1: failed: reverted", "the previous template is restored"]);
    wait_for_reading(&device, "second");

    plant.apply(&render("third"));
    plant.expect("fleet rollout daemonset/meter --timeout 5m", 0, &["canaries: pump-1", "1 of 1 done"]);
    wait_for_reading(&device, "third");

    // Helm's ConfigMap keeps its name, so the bad unit reaches the good pod before that is replaced.
    plant.apply(&render("absent"));
    plant.expect("fleet rollout daemonset/meter --timeout 5m", 1, &["pump-1: failed: reverted"]);
    wait_for_reading(&device, "third");
    wait_for("the status Reverted", || plant.husk("fleet status").contains(" Reverted ").then_some(()));
}

/// Waits until the last line of the running guest's log is a reading from this unit.
#[track_caller]
fn wait_for_reading(device: &Device, unit: &str) {
    wait_for(&format!("a reading from the unit {unit}"), || {
        let pod = device.running().pop()?;
        let log = device.world.container_log(husk_api::json::name(&pod), "meter")?;
        log.ends_with(&format!("read {unit}\n")).then_some(())
    });
}
