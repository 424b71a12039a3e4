//! The gateway reports usage, boots, traps and exchanged boards, and keeps the images of a board's pods.

use husk_test_support::world::is_ready;
use serde_json::{Value, json};

use super::rig::{NODE, Rig, actor, app, spec};
use crate::mcu::board::{Sleep, board_type, until};

const METRICS: &str = "/apis/metrics.k8s.io/v1beta1";

#[track_caller]
fn wait_for_event(rig: &Rig, text: &str) {
    until(|| rig.get("/api/v1/events").to_string(), |events| events.contains(text));
}

#[test]
fn usage_and_crashes_are_visible() {
    let Some(rig) = Rig::start() else { return };
    rig.run("web", &actor("wait"));

    let pod = until(|| rig.get(&format!("{METRICS}/namespaces/default/pods/web")), Value::is_object);
    assert_eq!(pod["metadata"]["labels"]["app"], "web");
    for usage in [&pod["containers"][0]["usage"], &rig.get(&format!("{METRICS}/nodes/chip"))["usage"]] {
        assert!(usage["cpu"].is_string() && usage["memory"] != "0Ki", "{usage}");
    }

    let text = r#"(module (memory 64 (pagesize 1))
        (func $parse (param i32) (result i32) (i32.load (local.get 0)))
        (func (export "_start") (result i32) (call $parse (i32.const 4000))))"#;
    rig.import_text("bug", text);
    rig.create("bug", &spec("bug:1", ""));
    rig.wait_for_pod("bug", |pod| app(pod)["lastState"]["terminated"]["message"].to_string().contains("in parse"));
    wait_for_event(&rig, "Back-off restarting failed container app in pod bug_default(");
}

#[test]
fn boots_without_the_gateway_become_events() {
    let Some(mut rig) = Rig::start() else { return };
    rig.run("web", &actor("wait"));
    wait_for_event(&rig, "(boot 1)");

    rig.gateway.kill();
    for boot in [2, 3] {
        rig.power_cycle();
        assert_eq!(rig.board.hello().boot, boot);
    }
    rig.start_gateway();
    wait_for_event(&rig, "power-on or reset pin (boot 2)");
    wait_for_event(&rig, "power-on or reset pin (boot 3)");
}

#[test]
fn another_board_gets_no_pods_until_it_is_accepted() {
    let Some(mut rig) = Rig::start() else { return };
    rig.run("web", &actor("wait"));
    rig.gateway.kill();
    rig.board.cut_power();

    let keys = "--key key.pub.pem --gateway-key gateway.pub.pem";
    let flash = format!("board image --board {} --firmware firmware.bin {keys} -o flash.bin", board_type().name);
    rig.board.husk(&flash).expect("an image");
    rig.board.switch_on(Sleep::Real);
    rig.gateway.start();
    wait_for_event(&rig, "WrongBoard");
    rig.wait_for_node(|node| !is_ready(node) && node["status"].to_string().contains("check its cable"));
    assert!(rig.gateway.husk_stdout(&["get", "events"]).contains("WrongBoard"));

    // No session has begun since the gateway's start, and the pod's image must still be in use.
    let data = rig.gateway.data.display().to_string();
    rig.gateway.husk_stdout(&["image", "gc", "--all", "--data-dir", &data]);
    let images = rig.gateway.husk_stdout(&["image", "ls", "--data-dir", &data]);
    assert!(images.contains("actor") && !images.contains("caller"), "{images}");

    rig.gateway.kill();
    assert_eq!(rig.board.residents(), []);
    rig.gateway.start();
    rig.wait_for_node(Value::is_object);
    rig.send("PATCH", NODE, &json!({"metadata": {"annotations": {"husk.dev/board-id": null}}}));
    rig.wait_for_pod("web", is_ready);
}

#[test]
fn board_that_keeps_its_identity_gets_its_pods_back() {
    let Some(mut rig) = Rig::start() else { return };
    rig.run("web", &actor("wait"));
    rig.board.cut_power();

    let flags = "--key key.pub.pem --gateway-key gateway.pub.pem --identity flash.bin -o flash.bin";
    rig.board
        .husk(&format!("board image --board {} --firmware firmware.bin {flags}", board_type().name))
        .expect("an image");
    rig.board.switch_on(Sleep::Real);
    rig.run("later", &actor("wait"));
    rig.wait_for_pod("web", is_ready);
}
