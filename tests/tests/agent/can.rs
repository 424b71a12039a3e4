//! The configuration of CAN buses and of input pins. The board tests exchange frames, which needs a kernel with CAN.

use husk_test_support::world::World;
use serde_json::json;

fn world_with(devices: &str) -> World {
    let mut world = World::without_agent(&[]);
    world.configure(&format!("husk: {{devices: {{{devices}}}}}"));
    world
}

#[test]
fn unusable_interface_keeps_its_pod_pending() {
    let mut world = world_with(
        "can.husk.dev/absent: {interface: husk-absent, bitRate: 250000, send: [{id: 0x100, mask: 0x700}]}, \
         can.husk.dev/shared: {interface: husk-absent, bitRate: 250000, send: []}, \
         can.husk.dev/usb: {interface: 'usb:serial=HUSK-ABSENT'}, \
         can.husk.dev/loopback: {interface: lo}",
    );
    world.start();
    world.event("edge-7", "DeviceUnavailable", "can.husk.dev/absent: husk-absent: no such network interface");
    world.event("edge-7", "DeviceUnavailable", "can.husk.dev/usb: usb:serial=HUSK-ABSENT: no such USB adapter");
    world.event("edge-7", "DeviceUnavailable", "can.husk.dev/loopback: lo: not a CAN interface");

    let container = json!({"name": "app", "image": "pause", "resources": {"limits": {"can.husk.dev/absent": 1}}});
    world.create("logger", &json!({"containers": [container]}));
    world.until("the pod waits", |world| {
        world.pod("logger").filter(|pod| pod["status"].to_string().contains("Insufficient can.husk.dev/absent"))
    });
}

#[test]
fn invalid_bus_or_pin_fails_startup() {
    let bus = |fields: &str| format!("can.husk.dev/a: {{interface: husk-absent, {fields}}}");
    let pair =
        |fields: &str| format!("{}, can.husk.dev/b: {{interface: husk-absent, {fields}}}", bus("send: [{id: 1}]"));
    let pin = |fields: &str| format!("gpio.husk.dev/a: {{chip: /nowhere, line: 1, {fields}}}");

    for (devices, message) in [
        ("can.husk.dev/a: {}".into(), "missing field `interface`"),
        ("can.husk.dev/a: {interface: /dev/can0}".into(), "a].interface: must be the name of a network interface"),
        ("can.husk.dev/a/b: {interface: can0}".into(), "serial.husk.dev, can.husk.dev, and NAME"),
        (bus("bitrate: 250000"), "`bitRate`"),
        (bus("bitRate: 250"), "a].bitRate: must be from 1000 to 1000000"),
        (bus("dataBitRate: 2000000"), "bitRate: is required"),
        (bus("bitRate: 500000, dataBitRate: 250000"), "dataBitRate: must be from bitRate"),
        (bus("bitRate: 500000, restartDelay: 0s"), "restartDelay: must be from 1ms"),
        (bus("bitRate: 500000, virtual: true"), "a virtual bus has no bit rate"),
        (bus("receive: [{id: 1}, {id: 0x800}]"), "receive[1].id: must be at most 0x7ff; for 29-bit IDs"),
        (bus(&format!("send: [{}]", ["{id: 1}"; 17].join(", "))), "send: must have at most 16"),
        (pair("send: [{id: 0, mask: 0x700}]"), "b].send: overlaps that of can.husk.dev/a"),
        (pair("send: [], bitRate: 125000"), "give both the same bitRate"),
        (pin("direction: input, bias: up"), "`pullUp`"),
        (pin("direction: input, debounce: 1m"), "debounce: must be from 1us to 10s"),
        (pin("direction: output, bias: pullUp"), "bias: applies only to inputs"),
        (pin("direction: input, pull: up"), "`bias`"),
    ] {
        let mut world = world_with(&devices);
        assert_ne!(world.run_to_exit(), Some(0), "{devices}");
        assert!(world.log().contains(message), "{devices}: {}", world.log());
    }
}
