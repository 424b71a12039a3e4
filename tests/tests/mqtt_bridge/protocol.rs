//! Ordinary clients, and messages in both directions.

use husk_test_support::peers::Process;

use crate::mqtt_bridge::gateway::{BROKER, Gateway, client, publish, run};

/// Subscribes, and returns the first message.
fn first_message(host: &str, filter: &str) -> String {
    run(&mut client("mosquitto_sub", host, &format!("-C 1 -W 120 -t {filter}")))
}

#[test]
fn example_serves_ordinary_clients() {
    let Some(mut gateway) = Gateway::start() else { return };
    gateway.deploy(&[], &[]);
    let bridge = gateway.address.clone();
    let _subscriber = gateway.subscribe(&bridge, "local", "meters/+");

    let large = "x".repeat(120_000);
    let cases =
        [("-q 1 -r", "retained"), ("-q 0", "zero"), ("-q 2", "two"), ("-q 1 -V mqttv31", "old"), ("-q 1", &large)];
    for (options, payload) in cases {
        publish(&bridge, &format!("{options} -t meters/ü -m {payload}"));
        gateway.until_received("local", payload);
    }
    assert_eq!(gateway.until_received("cloud", &large), cases.map(|(_, payload)| payload));
    assert_eq!([first_message(&bridge, "#"), first_message(BROKER, "meters/#")], ["retained"; 2]);
    assert_eq!(first_message(BROKER, "status/edge-7"), "online");

    let mut dying = client("mosquitto_sub", &bridge, "-t # --will-topic meters/status --will-payload gone");
    dying.stdout(std::fs::File::create(gateway.site.path("dying")).expect("a file"));
    let dying = Process(dying.spawn().expect("starts"));
    gateway.until_received("dying", "retained");
    drop(dying);
    gateway.until_received("cloud", "gone");

    assert!(!client("mosquitto_pub", &bridge, "-V mqttv5 -t a -m b").status().expect("starts").success());
    gateway.until_logged("must use MQTT 3.1.1");

    gateway.site.client("pod", "");
    assert_eq!(gateway.site.sh("pod", "nc -z mqtt-bridge 1883 && wget -qO- mqtt-bridge:9090/healthz"), Ok("ok".into()));
}

#[test]
fn subscribed_topics_are_passed_back() {
    let Some(mut gateway) = Gateway::start() else { return };
    gateway.deploy(&[], &[]);
    gateway.until_metric("upstream_connected", 1);

    // The broker keeps a command while the node is down, and the bridge keeps it until its subscriber is back.
    gateway.site.kill();
    publish(BROKER, "-q 1 -t commands/edge-7/valve -m open");
    gateway.resume();
    gateway.until_metric("inbound_total", 1);
    assert_eq!(first_message(&gateway.address, "commands/+/valve"), "open");

    publish(BROKER, "-q 1 -r -t commands/edge-7/limit -m 42");
    for _ in 0..2 {
        assert_eq!(first_message(&gateway.address, "commands/+/limit"), "42");
    }

    // A changed configuration removes the old subscription from the broker's session.
    gateway.deploy(&[("commands/$(MQTT_CLIENT_ID)/#", "orders/#")], &[]);
    gateway.until_metric("upstream_connected", 1);
    let _subscriber = gateway.subscribe(&gateway.address, "local", "#");
    let before = gateway.metric("inbound_total");
    publish(BROKER, "-q 1 -t commands/edge-7/valve -m old");
    publish(BROKER, "-q 1 -t orders/valve -m new");
    assert_eq!(gateway.until_received("local", "new"), ["new"]);
    assert_eq!(gateway.metric("inbound_total"), before + 1);
}
