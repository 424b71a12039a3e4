//! A gateway with two ports and a modem joins through a proxy, runs the demo site, and survives its faults.

use std::fs;
use std::io;
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::thread;

use husk_control_plane::{ControlPlane, Options, Proxy};
use husk_site::{Broker, MANIFESTS};
use husk_update::{Phase, Slot};
use serde_json::{Value, json};

use super::program;
use crate::boards::api::PODS;
use crate::boards::board::{Board, until};
use crate::boards::kit::{VERSIONS, plain_pod};
use crate::boards::lan::{self, Peer, ROUTER, TAP};
use crate::boards::site::{ADDRESS, is_ready};
use crate::boards::workstation::{Workstation, stdout_of};

/// The address of all servers, which the board reaches only through a default route.
const CLOUD: &str = "10.0.8.8";
const SITE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/site");

fn ip(args: &str) {
    stdout_of(program("ip").args(args.split(' ')));
}

/// Starts the DHCP servers of the main uplink and the modem, and a web server for the workstation's files.
fn start_network(dir: &Path) -> [Peer; 2] {
    ip(&format!("address add {CLOUD}/32 dev lo"));
    for (tap, address) in [("plant", "192.168.7.9/24"), ("cell", "10.0.9.1/24")] {
        ip(&format!("tuntap add {tap} mode tap"));
        ip(&format!("address add {address} dev {tap}"));
        ip(&format!("link set {tap} up"));
    }

    // Like a real router, this one drops packets with the modem's address.
    fs::write("/proc/sys/net/ipv4/conf/all/rp_filter", "1").expect("written");

    let ranges = format!("--interface=cell --dhcp-range={ADDRESS},{ADDRESS} --dhcp-range=10.0.9.15,10.0.9.15");
    [Peer::dhcp(dir, &ranges), Peer::start(dir, "python3", "-u -m http.server 8080 --bind 0.0.0.0").after("Serving")]
}

/// Makes a port on loopback available to the board.
fn publish(port: u16, target: u16) {
    let listener = TcpListener::bind((CLOUD, port)).expect("a port");
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let server = TcpStream::connect(("127.0.0.1", target)).expect("the server");
            for (from, to) in [(&client, &server), (&server, &client)] {
                let [mut from, mut to] = [from, to].map(|stream| stream.try_clone().expect("a descriptor"));
                thread::spawn(move || drop((io::copy(&mut from, &mut to), to.shutdown(std::net::Shutdown::Both))));
            }
        }
    });
}

fn describe(workstation: &Workstation, plane: &ControlPlane, broker: &Broker, proxy: &Proxy) -> Value {
    let mut description = workstation.describe(&[plain_pod("bundled")]);
    let read = |name: &str| fs::read_to_string(Path::new(SITE).join(name)).expect("an example");
    MANIFESTS
        .iter()
        .for_each(|name| workstation.write(&format!("site/{name}"), read(name).replace("10.0.2.100", CLOUD)));
    workstation.write("site/secret.json", broker.secret());

    let (port, token, hash) = (plane.port(), plane.create_token(), plane.ca_hash());
    let check = json!({"targets": [proxy.address()], "intervalSeconds": 2});
    description["pods"] = json!(["card-pods.yaml", "site"]);
    description["images"] = json!({"can-logger": husk_prerequisites::built::guests().join("can-logger.wasm")});
    description["config"] = husk_api::Settings::parse(&read("config.yaml")).expect("valid").json_mut().take();
    description["hostname"] = "husk".into();
    description["network"] =
        json!({"interfaces": [{"mac": "52:54:00:00:00:07", "address": "192.168.7.1/24"}], "check": check});
    description["proxy"] = proxy.url().into();
    description["join"] =
        format!("kubeadm join {CLOUD}:{port} --token {token} --discovery-token-ca-cert-hash {hash}").into();
    description
}

/// Waits until the cluster runs a new pod on the board, and new readings of the meter and the bus reach the broker.
fn assert_in_service(plane: &ControlPlane, broker: &Broker, name: &str) {
    let mut pod = plain_pod(name);
    pod["spec"]["runtimeClassName"] = "husk".into();
    plane.create(PODS, &pod);
    until(name, || is_ready(&plane.get(&format!("{PODS}/{name}"))).then_some(()));

    let earlier = broker.messages().len();
    for topic in ["modbus/", "can/"] {
        until(topic, || broker.messages()[earlier..].iter().any(|line| line.starts_with(topic)).then_some(()));
    }
}

#[test]
fn site_survives_a_dead_router_and_a_broken_update() {
    if !husk_prerequisites::CONTROL_PLANE.check(husk_control_plane::is_installed())
        || husk_prerequisites::pymodbus::interpreter().is_none()
        || !lan::enter()
    {
        return;
    }
    let workstation = Workstation::new();
    let dir = workstation.path("");
    let _servers = start_network(&dir);
    let Some(proxy) = Proxy::start(CLOUD) else { return };
    let plane = ControlPlane::start(Options { address: Some(CLOUD.into()), ..Options::default() });
    stdout_of(plane.kubectl().args([
        "create",
        "--validate=false",
        "-f",
        &format!("{SITE}/../../deploy/runtimeclass.yaml"),
    ]));
    let broker = Broker::start(&dir).expect("a broker");
    publish(8883, broker.port());
    let (_meter, meter_port) = husk_site::start_meter(&dir).expect("a meter");

    let description = describe(&workstation, &plane, &broker, &proxy);
    let mut board = Board::from_description(workstation, &description);
    board.tap = Some(TAP);
    board.address = Some(format!("{ADDRESS}:6443").parse().expect("an address"));
    for tap in ["plant", "cell"] {
        board.add_args(&format!("-netdev tap,id={tap},ifname={tap},script=no,downscript=no"));
    }
    board.add_args("-device e1000,romfile=,netdev=plant,mac=52:54:00:00:00:07,addr=1e -device qemu-xhci");
    board.add_args(&format!("-chardev socket,id=meter,host=127.0.0.1,port={meter_port},nodelay=on"));
    board.add_args("-device usb-net,netdev=cell -device usb-serial,chardev=meter,serial=METER");
    board.add_args("-object can-bus,id=bus -device kvaser_pci,canbus=bus -device kvaser_pci,canbus=bus");
    board.power_on();

    board.query_console("network", "10.0.9.15/24, gateway 10.0.9.1, metered");
    assert_in_service(&plane, &broker, "first");
    assert!(proxy.log().contains(&format!("CONNECT {CLOUD}:{}", plane.port())));
    let direct = stdout_of(program("ss").args(["-Htn", "dst", ADDRESS, "sport", &plane.port().to_string()]));
    assert_eq!(direct, "", "the board bypasses the proxy");
    TcpStream::connect("192.168.7.1:6443").expect("the machine network reaches the board");

    // The link stays up.
    ip(&format!("address flush dev {TAP}"));
    board.wait_for_console("unreachable; preferring other uplinks");
    assert_in_service(&plane, &broker, "by-modem");
    ip(&format!("address add {ROUTER}/24 dev {TAP}"));
    board.wait_for_console("reachable again");
    assert_in_service(&plane, &broker, "back");

    // No update is downloaded through a metered interface.
    let broken = board.workstation.build_broken_delta(&description, VERSIONS[0], VERSIONS[1]);
    stdout_of(&mut board.update(&format!("install http://{CLOUD}:8080/{broken}")));
    board.wait_for_console("Kernel panic");
    board.wait_for_api_after("was rolled back", 1);
    assert!(proxy.log().contains(&broken));
    board.assert_update_status(VERSIONS[0], Slot::A, Phase::RolledBack);
    assert_in_service(&plane, &broker, "last");
}
