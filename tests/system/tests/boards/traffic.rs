//! Pods on a board exchange traffic with real servers and clients on a [local network](crate::boards::lan).

use std::net::TcpStream;
use std::time::Duration;

use husk_test_support::client::{Response, send_request_over};
use serde_json::{Value, json};

use crate::boards::board::{Board, until};
use crate::boards::kind::BOARD_SPEC;
use crate::boards::lan::{self, Peer, ROUTER, SPARE, TAP};
use crate::boards::monitor::Monitor;
use crate::boards::workstation::{Workstation, job, manifest, script, set_mounts, stdout_of};

/// The board's address in its first lease, and in the lease from a replaced router.
pub(crate) const ADDRESS: &str = "10.0.2.15";
const NEW_ADDRESS: &str = "10.0.2.16";
/// The pod of `edge-gateway-mqtt.yaml`.
const GATEWAY: &str = "edge-gateway-mqtt";
/// The `hostPort` of the `wasi:http` server.
pub(crate) const HOST_PORT: u16 = 8000;

/// Returns a board on the local network that is powered off.
pub(crate) fn board_on_lan(workstation: Workstation) -> Board {
    let mut board = Board::new(workstation);
    board.tap = Some(TAP);
    set_address(&mut board, ADDRESS);
    board
}

fn set_address(board: &mut Board, ip: &str) {
    board.address = Some(format!("{ip}:6443").parse().expect("an address"));
}

fn set_link(monitor: &mut Monitor, state: &str) {
    assert_eq!(monitor.execute_hmp(&format!("set_link net {state}")), "");
}

/// Returns the example's manifest with timeouts that suit the test, and the Service that names its broker.
fn gateway_manifest() -> String {
    let example =
        std::fs::read_to_string(husk_test_support::husk::example("edge-gateway-mqtt.yaml")).expect("an example");
    let url = "    - {name: MQTT_URL,";
    assert!(example.contains(url));
    let timeouts = "    - {name: MQTT_KEEP_ALIVE, value: 4s}\n    - {name: MQTT_MAX_BACKOFF, value: 1s}\n";
    // An emulator on a busy machine cannot answer a probe within the default timeout of a second.
    let probe = "    livenessProbe:\n";
    assert!(example.contains(probe));
    let example = example.replace(probe, &format!("{probe}      timeoutSeconds: 30\n"));
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "broker"},
        "spec": {"type": "ExternalName", "externalName": "broker.plant.test"},
    });
    format!("{service}\n---\n{}", example.replace(url, &format!("{timeouts}{url}")))
}

/// Returns a pod that changes the temperature three times while the link is down, each time after the gateway at
/// `gateway_ip` has read the previous value.
fn weather_pod(gateway_ip: &str) -> Value {
    let commands = format!(
        "echo waiting for the cut
        while grep -q 1 /sys/class/net/eth0/carrier; do sleep 0.5; done
        for celsius in 30 35 15; do
            echo ${{celsius}}000 > /sys/module/i2c_husk_sim/parameters/temperature
            until wget -qO- http://{gateway_ip}:8080/metrics | grep -q \"celsius $celsius\"; do sleep 0.5; done
        done
        echo all temperatures were read"
    );
    script("weather", &commands)
}

#[test]
fn readings_reach_broker_across_cut_link() {
    if !lan::enter() {
        return;
    }
    // The manifest has a Service, which a bundle cannot define. The bundle provides only the images.
    let workstation = Workstation::with(&[job("gateway", "edge-gateway", &["--help"]), script("toolbox", "true")]);
    workstation.write("gateway.yaml", gateway_manifest());
    let dir = workstation.path("");
    let (_dnsmasq, broker) = (Peer::dnsmasq(&dir, ADDRESS, ROUTER, "plant.test"), Peer::broker(&dir));
    let subscriber = broker.subscribe(&format!("husk/{GATEWAY}/readings"));
    let mut board = board_on_lan(workstation);
    board.memory = &BOARD_SPEC.budget.memory;
    let mut monitor = Monitor::power_on_and_connect(&mut board);
    board.wait_for_exit("toolbox-husk");
    stdout_of(&mut board.kubectl(&["create", "--validate=false", "-f", "gateway.yaml"]));
    subscriber.wait_for("\"celsius\":21.00");
    let gateway = board.wait_until_ready(GATEWAY);
    board.create(&weather_pod(gateway["status"]["podIP"].as_str().expect("an address")));
    board.wait_for_log("weather", "waiting for the cut");

    set_link(&mut monitor, "off");
    board.query_console("logs weather", "all temperatures were read");
    board.query_console(&format!("logs {GATEWAY} -c ship"), "keeping readings in the outbox");
    assert!(!subscriber.output().contains("\"celsius\":30.00"), "the link is not cut");
    set_link(&mut monitor, "on");
    subscriber.wait_for("\"celsius\":15.00");

    // Delivery is at least once, so a reading may repeat, but none may be missing or overtake another.
    let mut readings: Vec<Value> = Vec::new();
    for line in subscriber.output().split_inclusive('\n').filter(|line| line.ends_with('\n')) {
        let reading: Value = line.parse().expect(line);
        if !readings.contains(&reading) {
            readings.push(reading);
        }
    }
    let sequence: Vec<u64> = readings.iter().map(|reading| reading["seq"].as_u64().expect("a number")).collect();
    assert!(sequence.windows(2).all(|pair| pair[1] == pair[0] + 1), "{sequence:?}");
    let mut temperatures: Vec<_> = readings.iter().filter_map(|reading| reading["celsius"].as_f64()).collect();
    temperatures.dedup();
    assert_eq!(temperatures, [21.0, 30.0, 35.0, 15.0]);
    assert!(!board.console().contains("the agent exited"));
}

/// Sends a request to the `hostPort` at an address of the board, retrying until there is a response.
pub(crate) fn get(ip: &str, path: &str) -> Response {
    until(path, || {
        let stream = TcpStream::connect((ip, HOST_PORT)).ok()?;
        stream.set_read_timeout(Some(Duration::from_secs(60))).ok()?;
        send_request_over(stream, "", "GET", path, None)
    })
}

/// The kernel has no IPv6, for which the agent needs fallbacks. The other test in this file runs with IPv6.
#[test]
fn names_and_host_port_follow_dhcp_lease() {
    if !lan::enter() {
        return;
    }
    let mut server = job("server", "hello-http", &[]);
    let app = &mut server["spec"]["containers"][0];
    app["ports"] = json!([{"containerPort": 8080, "hostPort": HOST_PORT}]);
    // The name resolves only with the lease's search domain.
    app["env"] = json!([{"name": "UPSTREAM_URL", "value": "https://historian/"}]);
    let mut shell = script("shell", "sleep 100000");
    set_mounts(&mut shell, [("/etc", "/board")]);
    let workstation = Workstation::new();
    workstation.bundle("data/bundles/pods.tar", &manifest(&[server, shell]), &BOARD_SPEC.code);
    workstation.write("data/plant.pem", lan::serve_https("historian", "recorded"));
    let config = include_str!("../../../../boards/linux/rootfs/etc/husk/config.yaml");
    workstation.write("data/config.yaml", format!("{config}  network: {{caFiles: [/data/plant.pem]}}\n"));
    let dir = workstation.path("");
    let dnsmasq = Peer::dnsmasq(&dir, ADDRESS, ROUTER, "plant.test");
    let mut board = board_on_lan(workstation);
    board.kernel_args = "ipv6.disable=1";
    let mut monitor = Monitor::power_on_and_connect(&mut board);
    let check = |board: &Board, ip: &str, dnsmasq: &Peer, domain: &str| {
        board.wait_for_pod("server-husk", |pod| pod["status"]["hostIP"] == ip);
        assert_eq!(get(ip, "/").body, "Hello from wasi:http\n");
        // The agent reads the new `resolv.conf` within a second.
        until("a response through TLS", || (get(ip, "/upstream").body == "recorded").then_some(()));
        dnsmasq.wait_for(&format!("historian.{domain} from {ip}"));
    };
    check(&board, ADDRESS, &dnsmasq, "plant.test");
    board.run("test $(grep -c 'BEGIN CERTIFICATE' /board/ssl/certs/ca-certificates.crt) -gt 50");

    set_link(&mut monitor, "off");
    drop(dnsmasq);
    let dnsmasq = Peer::dnsmasq(&dir, NEW_ADDRESS, SPARE, "hall.test");
    set_link(&mut monitor, "on");
    board.wait_for_console(&format!("eth0: {NEW_ADDRESS}/24"));
    set_address(&mut board, NEW_ADDRESS);
    check(&board, NEW_ADDRESS, &dnsmasq, "hall.test");
}
