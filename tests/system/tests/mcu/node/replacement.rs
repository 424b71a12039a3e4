//! The gateway is replaced while its board keeps running.

use husk_test_support::site::Site;
use husk_test_support::world::is_ready;
use serde_json::{Value, json};

use super::rig::{NODE, PODS, Rig, actor, condition, instance};
use crate::mcu::board::until;

fn loss(node: &Value) -> &Value {
    condition(node, "StateLost")
}

#[test]
fn new_gateway_keeps_pods_until_a_restore_or_a_decision() {
    let Some(mut rig) = Rig::start() else { return };
    let saved = rig.run("saved", &actor("wait"));
    let file = rig.board.path("backup.tar.gz").display().to_string();
    rig.gateway.husk_stdout(&["backup", &file]);
    let later = rig.run("later", &actor("wait"));
    let names =
        |node: &Value, pod: &Value| loss(node).to_string().contains(pod["metadata"]["uid"].as_str().expect("a uid"));

    rig.gateway.kill();
    rig.gateway = Site::start_isolated(&format!("microcontrollers: {}", rig.board.settings()));
    let node = rig.wait_for_node(is_ready);
    assert!(loss(&node)["reason"] == "UnknownPods" && names(&node, &saved) && names(&node, &later), "{node}");

    rig.gateway.husk_stdout(&["restore", &file]);
    let node = rig.wait_for_node(is_ready);
    assert!(!names(&node, &saved) && names(&node, &later), "{node}");
    assert_eq!(instance(&rig.pod("saved")), instance(&saved));

    let id = loss(&node)["message"].as_str().and_then(|message| message.rsplit('=').next());
    rig.send("PATCH", NODE, &json!({"metadata": {"annotations": {"husk.dev/acknowledge-state-loss": id}}}));
    rig.wait_for_node(|node| loss(node)["status"] == "False");

    // A deletion by force needs no acknowledgement, even if the board learns of it only after a restart of the gateway.
    rig.board.cut_power();
    rig.send("DELETE", &format!("{PODS}/saved"), &json!({"gracePeriodSeconds": 0}));
    rig.gateway.kill();
    rig.power_cycle();
    rig.start_gateway();
    rig.gateway.kill();
    until(|| rig.board.residents(), Vec::is_empty);
}

#[test]
fn late_key_is_read() {
    let Some(mut rig) = Rig::start() else { return };
    let [key, elsewhere] = ["gateway.pem", "elsewhere"].map(|name| rig.board.path(name));
    rig.gateway.kill();
    std::fs::rename(&key, &elsewhere).expect("moved");
    rig.start_gateway();
    rig.create("web", &actor("wait"));
    rig.wait_for_reason("web", "UnsupportedBoard");

    std::fs::rename(&elsewhere, &key).expect("moved");
    rig.wait_for_pod("web", is_ready);
}
