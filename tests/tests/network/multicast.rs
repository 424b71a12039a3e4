//! UDP broadcast and multicast with the annotation `husk.dev/udp`.

use std::net::UdpSocket;
use std::process::Command;
use std::time::Duration;

use husk_test_support::hosts::ip;
use husk_test_support::husk::{self, BAD_INPUT};
use husk_test_support::namespace::is_isolated;
use husk_test_support::site::{Site, policy};

use crate::network::lan::{Lan, Mode, Peer, udp_peer};

const VERSIONS: [&str; 2] = ["0.2", "0.3"];
const BACNET: &str = "[{port: 47808, broadcast: true}]";
const MDNS: &str = "[{port: 5353, groups: [224.0.0.251, 'ff02::fb'], hopLimit: 255}]";
const MDNS_V4: &str = "224.0.0.251:5353";
const MDNS_V6: &str = "[ff02::fb]:5353";
/// Timeout for a datagram that would already be queued if it had been sent.
const ABSENT: Duration = Duration::from_millis(50);

/// Starts an agent on a node that is attached to `lan1`.
fn start(settings: &str) -> Option<(Site, Lan)> {
    is_isolated().then(|| {
        let lan = Lan::new(1);
        (Site::start_isolated(settings), lan)
    })
}

/// Starts a [`udp_peer`], and returns its log once it has sent its datagrams.
fn run(site: &mut Site, name: &str, mode: Mode, grant: &str, arguments: &str) -> String {
    site.apply(&udp_peer(name, mode, grant, arguments));
    site.until_logged(name, "listening")
}

fn remove(site: &mut Site, name: &str) {
    site.delete(name);
    site.wait_until_gone(name);
}

/// Returns whether an interface of the node is a member of a group.
fn is_member(interface: &str, group: &str) -> bool {
    let output = Command::new("ip").args(["maddress", "show", "dev", interface]).output().expect("ip starts");
    String::from_utf8_lossy(&output.stdout).split_whitespace().any(|word| word == group)
}

#[test]
fn who_is_reaches_the_subnet_and_gets_replies() {
    let Some((mut site, lan)) = start("") else { return };
    let device = lan.bind("0.0.0.0:47808");
    let other_device = lan.bind("0.0.0.0:0");

    for mode in [Mode::PodNetwork, Mode::HostPort(47808), Mode::HostNetwork] {
        for version in VERSIONS {
            let arguments = format!("{version} 0.0.0.0:47808 10.1.0.255:47808 255.255.255.255:47808 10.1.0.2:47808");
            let log = run(&mut site, "p", mode, BACNET, &arguments);
            assert!(!log.contains("cannot send"), "{mode:?}: {log}");

            let [client, limited, unicast] = [(); 3].map(|()| device.expect("hello"));
            assert_eq!([limited, unicast], [client; 2]);
            assert_eq!(client.port() == 47808, mode != Mode::PodNetwork, "{mode:?}: {client}");

            other_device.send("unicast", client);
            site.until_logged("p", "unicast from 10.1.0.2");
            if mode != Mode::PodNetwork {
                other_device.send("broadcast", "10.1.0.255:47808");
                site.until_logged("p", "broadcast from 10.1.0.2");
            }
            remove(&mut site, "p");
        }
    }

    // The toolbox's `nc` connects its socket.
    let annotations = format!("shell, annotations: {{husk.dev/udp: {BACNET:?}}}");
    site.run(
        "shell",
        &husk_test_support::site::pod(&annotations, "shell", "", "image: busybox, command: [sleep, '100000']"),
    );
    site.sh("shell", "printf connected | nc -u -q 0 10.1.0.255 47808").expect("sent");
    device.expect("connected");
}

#[test]
fn responder_joins_and_answers_from_its_port() {
    let Some((mut site, lan)) = start("") else { return };

    for mode in [Mode::PodNetwork, Mode::HostPort(5353), Mode::HostNetwork] {
        for version in VERSIONS {
            for (local, group) in [("0.0.0.0:5353", MDNS_V4), ("[::]:5353", MDNS_V6)] {
                let querier = lan.join(group);
                run(&mut site, "p", mode, MDNS, &format!("{version} {local}"));

                assert_eq!(querier.ask(&format!("to {group}"), group, "answer").port(), 5353, "{mode:?}");
                assert_eq!(querier.ask("ping", group, "pong").port(), 5353, "{mode:?}");
                remove(&mut site, "p");
            }
        }
    }
    site.until("the groups are left", |_| {
        (!is_member("lan1", "224.0.0.251") && !is_member("lan1", "ff02::fb")).then_some(())
    });
}

#[test]
fn responders_share_the_port() {
    let Some((mut site, lan)) = start("") else { return };
    let querier = lan.bind("0.0.0.0:0");

    run(&mut site, "host", Mode::HostNetwork, MDNS, "0.2 0.0.0.0:5353");
    run(&mut site, "early", Mode::PodNetwork, MDNS, "0.2 224.0.0.251:5353");
    let daemon = Peer::sharing(5353);
    run(&mut site, "late", Mode::PodNetwork, MDNS, "0.3 [::]:5353");

    querier.send("unicast", "10.1.0.1:5353");
    daemon.expect("unicast");
    querier.send("query", MDNS_V4);
    querier.send("end", MDNS_V4);
    daemon.expect("query");
    for name in ["host", "early", "late"] {
        assert_eq!(site.until_logged(name, "end"), "listening\nquery from 10.1.0.2\nend from 10.1.0.2\n");
    }

    // A listener that does not share the port delays the membership.
    drop(daemon);
    ["host", "early", "late"].into_iter().for_each(|name| remove(&mut site, name));
    let exclusive = site.until("the port is free", |_| UdpSocket::bind("0.0.0.0:5353").ok());
    run(&mut site, "blocked", Mode::PodNetwork, MDNS, "0.2 0.0.0.0:5353");
    site.event("blocked", "FailedToJoinGroup", "cannot join 224.0.0.251:5353 on lan1: a hostPort or another process");
    drop(exclusive);
    querier.ask("ping", MDNS_V4, "pong");
}

#[test]
fn multicast_query_gets_a_unicast_reply() {
    let Some((mut site, lan)) = start("") else { return };
    // IPv6 works once the link has its addresses.
    let node = UdpSocket::bind("[::]:9").expect("bound");
    node.set_nonblocking(true).expect("an option");
    let probe = lan.bind("[::]:0");
    site.until("IPv6 works", |_| probe.0.send_to(b"x", "[ff02::1]:9").and_then(|_| node.recv(&mut [0])).ok());
    let grant = "[{port: 1900, groups: [239.255.255.250, 'ff02::c']}]";

    for mode in [Mode::PodNetwork, Mode::HostNetwork] {
        for version in VERSIONS {
            for (local, group) in [("0.0.0.0:0", "239.255.255.250:1900"), ("[::]:0", "[ff02::c]:1900")] {
                let device = lan.join(group);
                assert_eq!(run(&mut site, "p", mode, grant, &format!("{version} {local} {group}")), "listening\n");

                lan.bind(local).send("reply", device.expect("hello"));
                site.until_logged("p", "reply from");
                remove(&mut site, "p");
            }
        }
    }
}

#[test]
fn membership_follows_the_interfaces() {
    let Some((mut site, other_lan)) = start("") else { return };
    let grant = |port| format!("[{{port: {port}, groups: [239.1.1.1, 'ff05::11'], interfaces: [lan2]}}]");
    let pods = [
        ("a", Mode::PodNetwork, "[::]", 5001),
        ("b", Mode::HostPort(5002), "0.0.0.0", 5002),
        ("c", Mode::HostNetwork, "0.0.0.0", 5003),
    ];
    for (name, mode, any, port) in pods {
        run(&mut site, name, mode, &grant(port), &format!("0.3 {any}:{port}"));
        site.event(name, "InterfaceUnavailable", "no interface lan2 is up with an IPv4 address");
    }

    let bystander = other_lan.join("239.1.1.1:5001");
    for _ in 0..2 {
        let lan = Lan::new(2);
        for (.., port) in pods {
            let group = format!("239.1.1.1:{port}");
            lan.join(&group).ask(&format!("to {group}"), &group, "answer");
        }
        lan.bind("[::]:0").ask("ping", "[ff05::11]:5001", "pong");
        ip("link delete lan2");
    }

    assert!(!is_member("lan1", "239.1.1.1"));
    assert_eq!(bystander.receive("answer", ABSENT), None);
}

#[test]
fn missing_grant_gives_an_event() {
    let Some((mut site, lan)) = start("") else { return };
    ip("route add default dev lan1");
    let device = lan.bind("0.0.0.0:47808");

    for (name, mode, grant) in [
        ("a", Mode::PodNetwork, ""),
        ("b", Mode::HostNetwork, ""),
        ("c", Mode::HostPort(5353), "[{port: 5353, broadcast: true}, {port: 47808, groups: [239.1.1.1]}]"),
        ("d", Mode::PodNetwork, "[{port: 47808, broadcast: true, interfaces: [lan2]}]"),
    ] {
        let log = run(&mut site, name, mode, grant, &format!("0.3 0.0.0.0:5353 10.1.0.255:47808 {MDNS_V4}"));
        assert_eq!(log, "cannot send to 10.1.0.255:47808: AccessDenied\nlistening\n");

        site.event(name, "UDPNotGranted", "{port: 47808, broadcast: true} to the list in the annotation husk.dev/udp");
        site.event(name, "UDPNotGranted", "{port: 5353, groups: ['224.0.0.251']} to the list in the annotation husk");
        remove(&mut site, name);
    }
    assert_eq!(device.receive("hello", ABSENT), None);
}

#[test]
fn policies_and_egress_setting_apply() {
    let Some((mut site, lan)) = start("network: {egress: Deny}") else { return };
    let device = lan.bind("0.0.0.0:47808");
    let grant = "[{port: 47808, broadcast: true}, {port: 5353, groups: [224.0.0.251]}]";
    let arguments = format!("0.2 0.0.0.0:5353 10.1.0.255:47808 {MDNS_V4}");

    for (name, mode) in [("a", Mode::PodNetwork), ("b", Mode::HostNetwork)] {
        assert_eq!(run(&mut site, name, mode, grant, &arguments).matches("cannot send").count(), 2);
        site.event(name, "ConnectionDenied", "UDP to 10.1.0.255:47808 denied: husk.network.egress is Deny");
        remove(&mut site, name);
    }
    assert_eq!(device.receive("hello", ABSENT), None);

    let rules = "egress: [{to: [{ipBlock: {cidr: 10.1.0.0/24}}]}], ingress: [{from: [{ipBlock: {cidr: 10.9.0.0/24}}]}]";
    site.apply(&policy("lan", &format!("podSelector: {{}}, policyTypes: [Ingress, Egress], {rules}")));
    run(&mut site, "c", Mode::PodNetwork, grant, &arguments);
    site.event("c", "ConnectionDenied", "UDP to 224.0.0.251:5353 denied: NetworkPolicy lan");

    let client = device.expect("hello");
    device.send("denied reply", client);
    device.send("denied query", MDNS_V4);
    let denied = "husk_network_denied_total{pod=\"c\",namespace=\"default\",direction=\"ingress\"} 2";
    site.until(denied, |world| world.get("/metrics").filter(|response| response.body.contains(denied)));

    site.husk_stdout(&["delete", "networkpolicy", "lan"]);
    device.ask("ping", MDNS_V4, "pong");
    device.send("allowed reply", client);
    assert!(!site.until_logged("c", "allowed reply").contains("denied query"));
}

#[test]
fn invalid_annotation_prevents_the_start() {
    let Some(mut site) = Site::start("") else { return };
    let many = "- {port: 1, broadcast: true}\n".repeat(9);

    for (name, grant, message) in [
        ("a", "[]", "it has 0 entries"),
        ("b", &many, "it has 9 entries"),
        ("c", "true", "write a list such as"),
        ("d", "[{port: 1, group: 224.0.0.251}]", "unknown field `group`"),
        ("e", "[{port: 0, broadcast: true}]", "write a list such as"),
        ("f", "[{port: 1}]", "grants nothing"),
        ("g", "[{port: 1, groups: [10.0.0.255]}]", "\"10.0.0.255\" is not a multicast group"),
        ("h", "[{port: 1, broadcast: true}, {port: 1, groups: ['ff02::1']}]", "port 1 is listed twice"),
        ("i", "[{port: 1, broadcast: true, interfaces: [10.0.0.1]}]", "is not a valid interface name"),
        ("j", "[{port: 1, broadcast: true, interfaces: []}]", "it has 0 interfaces"),
        ("k", "[{port: 1, broadcast: true, hopLimit: 2}]", "applies only to groups"),
    ] {
        let metadata = format!("{name}, annotations: {{husk.dev/udp: {grant:?}}}");
        site.apply(&husk_test_support::site::pod(&metadata, name, "", "image: busybox"));
        assert!(site.event(name, "Failed", message).contains("annotation husk.dev/udp"));
    }

    let ended = husk::run_text(
        &husk_test_support::site::pod("p, annotations: {husk.dev/udp: '[]'}", "p", "", "image: busybox"),
        &[],
    );
    assert_eq!(ended.code, Some(BAD_INPUT));
    assert!(ended.stderr.contains("metadata.annotations[husk.dev/udp]"), "{}", ended.stderr);
}
