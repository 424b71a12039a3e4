//! A guest's warning reaches the cluster.

use husk_control_plane::{Options, wait_for};
use husk_test_support::hosts::Host;
use husk_test_support::world::PODS;
use serde_json::json;

use crate::fleet::harness::Fleet;

const MAP: &str =
    "devices: [{name: d, tcp: localhost, table: input, registers: [{name: r, address: 0, type: flaot32}]}]";

#[test]
fn wrong_map_shows_in_describe() {
    let Some(fleet) = Fleet::start(Options::default()) else { return };
    let _device = fleet.join("gateway", Host::public(1), "{}");

    let map = json!({"metadata": {"name": "map"}, "data": {"map.yaml": MAP}});
    fleet.plane.create("/api/v1/namespaces/default/configmaps", &map);
    let spec = json!({
        "runtimeClassName": "husk",
        "volumes": [{"name": "map", "configMap": {"name": "map"}}],
        "containers": [{"name": "app", "image": "modbus", "volumeMounts": [{"name": "map", "mountPath": "/etc/modbus"}]}],
    });
    fleet.plane.create(PODS, &json!({"metadata": {"name": "modbus"}, "spec": spec}));

    wait_for("the event", || {
        let description = fleet.kubectl().ok(&["describe", "pod", "modbus"]);
        description.lines().any(|line| line.contains("ContainerWarning") && line.contains("flaot32")).then_some(())
    });
}
