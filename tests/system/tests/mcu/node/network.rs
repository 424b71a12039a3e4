//! Guests use the network of the gateway.

use std::fs;
use std::io::{Read as _, Write as _};

use husk_mcu_wire::message::Subject;
use husk_mcu_wire::node::{FIRST_PLACE, places};
use husk_test_support::peers::{self, echo};
use husk_test_support::pki::Pki;
use husk_test_support::site::{pod, service};
use serde_json::json;

use super::rig::{PODS, Rig, instance, spec};
use crate::mcu::board::{board_type, until};

const SERVER: &str = "192.0.2.7:7";

#[test]
fn guests_use_tcp_udp_and_names() {
    let Some(rig) = Rig::start() else { return };
    echo(SERVER);
    peers::serve("192.0.2.7:9", |mut stream| drop(std::io::copy(&mut stream, &mut std::io::sink())));
    rig.gateway.apply(&service("echo", "type: ExternalName, externalName: 192.0.2.7"));

    for (args, outcome) in [
        ("tcp echo 7 1000", "echoed"),
        ("udp echo.default.svc.cluster.local 7 192", "echoed"),
        ("udp 192.0.2.7 7 193", "error -8"),
        ("tcp 192.0.2.7 8 1", "error -6"),
        ("tcp 192.0.2.7 9 1", "error -7"),
        ("tcp none.default.svc.cluster.local 7 1", "error -3"),
        ("tcp echo 0 1", "error -2"),
    ] {
        rig.create("caller", &spec("caller:1", args));
        rig.wait_for_line("caller", outcome);
        rig.delete("caller");
    }
}

#[test]
fn same_module_calls_from_linux() {
    let Some(mut rig) = Rig::start() else { return };
    echo(SERVER);

    for (name, args) in [("tcp", "[tcp, 192.0.2.7, '7', '1000']"), ("udp", "[udp, 192.0.2.7, '7', '192']")] {
        rig.gateway.apply(&pod(name, name, "", &format!("image: caller:1, args: {args}")));
        assert_eq!(rig.gateway.until_logged(name, "\n"), "echoed\n");
    }
}

#[test]
fn policy_applies_to_a_pod_on_the_board() {
    let Some(rig) = Rig::start() else { return };
    echo(SERVER);
    for name in ["confined", "free"] {
        rig.create(name, &spec("caller:1", "tcp 192.0.2.7 7 10"));
        rig.wait_for_line(name, "echoed");
    }

    let rules = "podSelector: {matchLabels: {app: confined}}, policyTypes: [Egress]";
    rig.gateway.apply(&husk_test_support::site::policy("confined", rules));
    rig.wait_for_line("confined", "error -5");
    assert_eq!(rig.log("free"), "echoed\n");

    rig.gateway.husk_stdout(&["delete", "networkpolicy", "confined"]);
    rig.wait_for_line("confined", "echoed");
}

#[test]
fn gateway_adds_tls_and_keeps_the_key() {
    let Some(rig) = Rig::start() else { return };
    let pki = Pki::new(&rig.gateway.path("pki"));
    husk_test_support::tls::serve(&pki, "192.0.2.7:8883", |mut stream| {
        let mut bytes = [0; 500];
        drop(stream.read_exact(&mut bytes).and_then(|()| stream.write_all(&bytes)).and_then(|()| stream.flush()));
    });
    rig.gateway.apply(&service("broker", "type: ExternalName, externalName: 192.0.2.7"));
    let secret = json!({"metadata": {"name": "tls"}, "stringData": pki.files()});
    rig.send("POST", "/api/v1/namespaces/default/secrets", &secret);

    let mut caller = spec("caller:1", "tcp broker 8883 500");
    caller["volumes"] = json!([{"name": "tls", "secret": {"secretName": "tls"}}]);
    let annotations = json!({"husk.dev/tls": "[{host: broker, port: 8883, volume: tls}]"});
    rig.send("POST", PODS, &json!({"metadata": {"name": "caller", "annotations": annotations}, "spec": caller}));
    rig.wait_for_line("caller", "echoed");

    let flash = fs::read(rig.board.path("flash.bin")).expect("a flash");
    assert!(!flash.windows(11).any(|bytes| bytes == b"PRIVATE KEY"));
}

#[test]
fn guest_connects_again_after_the_gateway_has_been_away() {
    let Some(mut rig) = Rig::start() else { return };
    echo(SERVER);
    let before = rig.run("caller", &spec("caller:1", "tcp 192.0.2.7 7 10"));
    rig.wait_for_line("caller", "echoed");

    rig.gateway.kill();
    let is_cut_off = |bytes: &[u8]| bytes.windows(8).any(|text| text == b"error -4");
    let logs = || {
        (0..places(board_type())).filter_map(|place| {
            let number = FIRST_PLACE + place as u8;
            rig.board.link().read(Subject::Log(number, 0)).ok()
        })
    };
    until(|| logs().any(|log| is_cut_off(&log)), |is_found| *is_found);

    rig.start_gateway();
    until(|| rig.log("caller"), |log| log.contains("error -4") && log.ends_with("echoed\n"));
    assert_eq!(instance(&rig.pod("caller")), instance(&before));
}
