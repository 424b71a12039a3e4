//! A board finds its uplink on any interface, with unusual DHCP servers, and with IPv6 alone.

use std::net::UdpSocket;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use husk_control_plane::Authority;
use husk_prerequisites::find_program;
use serde_json::json;

use crate::boards::board::{Board, until};
use crate::boards::cluster::{CONFIG, publish};
use crate::boards::lan::{self, Peer, ROUTER, TAP};
use crate::boards::monitor::Monitor;
use crate::boards::time::{NO_CLOCK, assert_current, enter_with_chrony};
use crate::boards::traffic::{ADDRESS, board_on_lan};
use crate::boards::workstation::{Workstation, stdout_of};

/// The emulator's default MAC address.
const MAC: &str = "52:54:00:12:34:56";

impl Peer {
    /// Starts dnsmasq on the local network with these arguments.
    pub(crate) fn dhcp(dir: &Path, args: &str) -> Self {
        let args = format!(
            "--no-daemon --conf-file=/dev/null --no-resolv --no-hosts --leasefile-ro --no-ping --dhcp-authoritative \
             --interface={TAP} {args}"
        );
        Self::start(dir, "dnsmasq", &args).after("started, version")
    }
}

fn ip(args: &str) {
    stdout_of(Command::new(find_program("ip").expect("`enter` has used it")).args(args.split(' ')));
}

fn workstation(settings: &str) -> Workstation {
    let workstation = Workstation::new();
    workstation.write("data/board.yaml", format!("watchdog: {{timeoutSeconds: 45}}\n{settings}"));
    workstation
}

/// Powers on a board with two interfaces on the networks 10.1.0.0/24 and 10.2.0.0/24. Only the second has a link.
fn board_with_two_ports(settings: &str) -> (Board, Monitor) {
    let mut board = Board::new(workstation(settings));
    board.address = None;
    board.add_args("-S");
    for port in [1, 2] {
        board.add_args(&format!("-netdev user,id=net{port},restrict=on,ipv6=off,net=10.{port}.0.0/24"));
        board.add_args(&format!("-device virtio-net-device,netdev=net{port},id=port{port}"));
    }
    let mut monitor = Monitor::power_on_and_connect(&mut board);
    run(&mut monitor, &["set_link port1 off", "cont"]);
    (board, monitor)
}

fn run(monitor: &mut Monitor, lines: &[&str]) {
    lines.iter().for_each(|line| assert_eq!(monitor.execute_hmp(line), "", "{line}"));
}

#[test]
fn lease_follows_the_link() {
    let (board, mut monitor) = board_with_two_ports("");
    board.wait_for_console(": 10.2.0.15/24");
    run(&mut monitor, &["set_link port2 off", "set_link port1 on"]);
    board.wait_for_console(": 10.1.0.15/24");
    board.wait_for_console("address 10.2.0.15 removed");
    run(&mut monitor, &["set_link port2 on"]);
    board.query_console("network", "link up, 10.2.0.15/24");
    assert!(!board.console().contains("address 10.1.0.15 removed"));
}

#[test]
fn static_address_follows_the_link() {
    let (board, mut monitor) = board_with_two_ports("network: {address: 10.9.0.7/24}");
    // Returns the interface that the last report of the console shows with a link and the address.
    let holder = || {
        board.query_console("network", ": link up, 10.9.0.7/24");
        let console = board.console();
        let (before, _) = console.rsplit_once(": link up, 10.9.0.7/24").expect("a report");
        before.rsplit_once("eth").expect("a name").1.to_owned()
    };
    let first = holder();
    run(&mut monitor, &["set_link port2 off", "set_link port1 on"]);
    until("the other interface", || (holder() != first).then_some(()));
}

#[test]
fn lease_is_checked_and_renewed_by_unicast() {
    if !lan::enter() {
        return;
    }
    // The server reserves an address for the board, but the router answers ARP for it. The next lease has a gateway
    // outside its subnet.
    ip("address add 10.0.2.14/32 dev lo");
    let mut board = board_on_lan(workstation("hostname: pump-3"));
    let args = format!(
        "--dhcp-host={MAC},10.0.2.14 --dhcp-range={ADDRESS},{ADDRESS},2m \
         --dhcp-option=option:netmask,255.255.255.255 --dhcp-option=option:router,{ROUTER} --dhcp-option=option:T1,10"
    );
    let dnsmasq = Peer::dhcp(&board.workstation.path(""), &args);
    board.power_on();
    dnsmasq.wait_for(&format!("DHCPDECLINE({TAP}) 10.0.2.14"));
    board.wait_for_console(&format!("eth0: {ADDRESS}/32 via {ROUTER}"));
    until("the API", || board.try_request("GET", "/version", None)).ok();
    assert!(!board.console().contains("eth0: 10.0.2.14"));
    dnsmasq.wait_for(&format!("{ADDRESS} {MAC} pump-3"));

    // A socket that is bound to the server's address receives no broadcasts.
    drop(dnsmasq);
    let server = UdpSocket::bind((ROUTER, 67)).expect("a port");
    server.set_nonblocking(true).expect("a socket");
    let (_, client) = until("a renewal", || server.recv_from(&mut [0; 1500]).ok());
    assert_eq!(client.to_string(), format!("{ADDRESS}:68"));
}

#[test]
fn generated_host_name_reaches_the_server() {
    if !lan::enter() {
        return;
    }
    let mut board = board_on_lan(Workstation::new());
    let hash = Authority::generate().hash();
    let join = format!("husk join {ROUTER}:6443 --token abcdef.0123456789abcdef --discovery-token-ca-cert-hash {hash}");
    board.workstation.write("data/join.txt", join);
    let (dir, args) = (board.workstation.path(""), format!("--dhcp-range={ADDRESS},{ADDRESS}"));
    let dnsmasq = Peer::dhcp(&dir, &args);
    board.power_on();
    let ack = format!("{ADDRESS} {MAC} {}\n", board.wait_for_console("the board joins as "));
    dnsmasq.wait_for(&ack);

    // After a reboot, no request has the default name.
    board.cut();
    drop(dnsmasq);
    let dnsmasq = Peer::dhcp(&dir, &args);
    board.power_on();
    dnsmasq.wait_for(&ack);
    assert!(!dnsmasq.output().contains(" husk\n"));
}

#[test]
fn image_is_pulled_over_ipv6_without_the_time() {
    if !lan::enter() {
        return;
    }
    const IMAGE: &str = "[fd00::2]:5000/plant/app:1";
    ip(&format!("address add fd00::2/64 dev {TAP} nodad"));
    let workstation = workstation("network: {address: none, address6: 'fd00::7/64'}");
    // The certificate was issued after the date of the board's image.
    let (authority, now, hour) = (Authority::generate(), SystemTime::now(), Duration::from_secs(3600));
    let certificate = authority.issue_for(&["fd00::2"], "registry", &[], Some(now - hour..now + 24 * hour));
    let Some(_registry) = Peer::registry(&workstation.path(""), &certificate) else { return };
    workstation.write("data/ca.crt", authority.own().certificate);
    let registries = "  registries: [{host: '[fd00::2]:5000', caFile: /data/ca.crt}]\n";
    workstation.write("data/config.yaml", format!("{CONFIG}{registries}"));
    publish(&workstation, IMAGE, "key.pem");
    let mut board = board_on_lan(workstation);
    board.address = Some("[fd00::7]:6443".parse().expect("an address"));
    board.add_args(NO_CLOCK);
    board.power_on();
    let pod = |name: &str| {
        let container = json!({"name": "app", "image": IMAGE, "imagePullPolicy": "Always"});
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {"containers": [container]}})
    };
    board.create(&pod("before"));
    board.wait_until_ready("before");
    assert!(!board.console().contains("check the system clock"));

    // Once the same time counts as known, the certificate is not valid yet.
    let clock = board.wait_for_clock(|clock| clock["known"] == false);
    board.request("PUT", "/husk/time", Some(&json!({"now": clock["now"]}))).ok();
    board.create(&pod("after"));
    board.wait_for_console("check the system clock");
}

#[test]
fn ipv6_alone_gives_api_names_and_time() {
    if !enter_with_chrony() {
        return;
    }
    ip(&format!("address add fd00::2/64 dev {TAP} nodad"));
    let settings = "network: {address: none, address6: 'fd00::7/64'}\ntime: {servers: [ntp.plant.test]}";
    let mut board = board_on_lan(workstation(settings));
    let dir = board.workstation.path("");
    let _chrony = Peer::chrony(&dir, true);
    let _dnsmasq = Peer::dhcp(
        &dir,
        "--enable-ra --ra-param=*,4 --dhcp-range=fd00::,ra-only --dhcp-option=option6:dns-server,[fd00::2] \
         --host-record=ntp.plant.test,fd00::2 --local=/plant.test/",
    );
    board.add_args(NO_CLOCK);
    board.power_on();
    // The second address is derived from the MAC address.
    for address in ["[fd00::7]:6443", "[fd00::5054:ff:fe12:3456]:6443"] {
        board.address = Some(address.parse().expect("an address"));
        assert_current(&board.wait_for_clock(|clock| clock["server"] == "ntp.plant.test"));
    }
    board.query_console("network", "name servers: fd00::2");
    until("the Node's address", || {
        let node = board.try_request("GET", "/api/v1/nodes/husk", None)?.ok();
        node["status"]["addresses"][0]["address"].as_str()?.starts_with("fd00::").then_some(())
    });
}
