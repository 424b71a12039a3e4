//! From the meter to a broker that requires mutual TLS.

use std::fs;

use husk_test_support::husk::root;
use husk_test_support::pki::{Pki, secret};
use husk_test_support::world::PODS;
use jiff::Timestamp;

use crate::modbus::site::{PEER, Site, example, example_with, messages};

/// Starts a site with the broker `broker`.
fn start() -> Option<(Site, Pki)> {
    let mut site = Site::start()?;
    let pki = Pki::new(&site.world.path("pki"));
    site.start_broker_with(&pki.listener(PEER));

    let spec = format!("{{type: ExternalName, externalName: {PEER}}}");
    site.apply(&format!("{{apiVersion: v1, kind: Service, metadata: {{name: broker}}, spec: {spec}}}"));
    site.world.husk_stdout(&["delete", "service", "mqtt-bridge"]);
    Some((site, pki))
}

#[test]
fn readings_wait_in_the_bridge_for_a_valid_certificate() {
    let Some((mut site, pki)) = start() else { return };
    let mut foreign = Pki::new(&site.world.path("foreign")).files();
    foreign["ca.crt"] = pki.files()["ca.crt"].take();
    site.apply(&secret("broker-tls", &foreign));

    let bridge = fs::read_to_string(root().join("examples/gateway/mqtt-bridge.yaml")).expect("readable");
    let bridge = bridge.replace("broker.example.com", "broker");
    site.apply(&bridge.replace("QUEUE_SIZE, value: 64Mi", "MQTT_MAX_BACKOFF, value: 1s"));
    let pod = site.world.until("the bridge's pod", |world| {
        Some(world.get(PODS)?.ok()["items"][0]["metadata"]["name"].as_str()?.to_owned())
    });
    site.world.event(&pod, "TLSFailed", "the server rejected the client");
    site.world.wait_until_running(&pod);

    site.apply(&example_with(""));
    site.until_page("/metrics", "230.1");
    assert!(messages(&site.world, "modbus/meter").is_empty());

    let repaired = Timestamp::now();
    site.apply(&secret("broker-tls", &pki.files()));
    let first = site.until_message("modbus/meter", |message| message["values"]["voltage"] == 230.1);
    assert!(first["time"].as_str().expect("a string").parse::<Timestamp>().expect("RFC 3339") < repaired);
}

#[test]
fn mqtts_needs_a_declaration() {
    let Some((mut site, pki)) = start() else { return };
    site.apply(&secret("tls", &pki.files()));
    let undeclared = example()
        .replace("image: modbus", "image: modbus\n    env: [{name: MQTT_URL, value: 'mqtts://broker'}]")
        .replace("volumes:", "volumes:\n  - {name: tls, secret: {secretName: tls}}");
    site.apply(&undeclared);
    site.until_logged("husk.dev/tls");

    site.world.husk_stdout(&["delete", "pod", "modbus"]);
    site.apply(
        &undeclared
            .replace("annotations:", "annotations:\n    husk.dev/tls: '[{host: broker, port: 8883, volume: tls}]'"),
    );
    site.until_message("modbus/meter", |message| message["values"]["voltage"] == 230.1);
}
