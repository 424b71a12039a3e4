//! Traffic from pods to other machines and to the node.

use husk_test_support::namespace::{NODE, NODE_V6};
use husk_test_support::peers::{self, ip};
use husk_test_support::site::{Site, pod, policy, service};
use husk_test_support::world::PODS;
use serde_json::json;

// spec: NET-05
#[test]
fn tcp_and_udp_reach_other_machines() {
    let Some(mut site) = Site::start("") else { return };
    site.client("client", "");
    for (host, address) in
        [("192.0.2.7", "192.0.2.7:7"), ("2001:db8:2::7", "[2001:db8:2::7]:7"), (NODE, &format!("{NODE}:7"))]
    {
        peers::echo(address);
        assert_eq!(site.sh("client", &format!("echo stream | nc {host} 7")).as_deref(), Ok("stream"));
        site.until_output("client", &format!("echo datagram | nc -u -w 1 {host} 7"), "datagram");
    }
    site.fails("client", "nc -v 192.0.2.7 9", "refused");
    site.fails("client", "nc -uzv 192.0.2.7 9", "refused");

    let counters = |site: &Site| {
        let series =
            |direction| format!("container_network_{direction}_bytes_total{{pod=\"client\",namespace=\"default\"}}");
        ["transmit", "receive"].map(|direction| site.metric(&series(direction)))
    };
    let before = counters(&site);
    let transfer = "printf '%0999d\\n' 0 > /tmp/a; for n in 1 2 3 4 5 6 7 8 9 10; do cat /tmp/a /tmp/a > /tmp/b; mv /tmp/b /tmp/a; done; \
                    nc 192.0.2.7 7 < /tmp/a | wc -c";
    assert_eq!(site.sh("client", transfer).as_deref(), Ok("1024000"));
    assert_eq!(counters(&site), before.map(|bytes| bytes + 1_024_000));
}

#[test]
fn ordinary_socket_options_work() {
    let Some(mut site) = Site::start("") else { return };
    peers::echo("192.0.2.7:7");
    site.apply(&pod("options", "options", "restartPolicy: Never", "image: intruder, args: [options, '192.0.2.7:7']"));
    let ended =
        site.pod_until("options", |pod| pod["status"]["phase"] == "Succeeded" || pod["status"]["phase"] == "Failed");
    assert_eq!(ended["status"]["phase"], "Succeeded", "{:?}", site.container_log("options", "app"));
}

// spec: NET-05
#[test]
fn node_setting_denies_by_default() {
    let Some(mut site) = Site::start("network: {egress: Deny, allowedCIDRs: [192.0.2.8/31]}") else { return };
    for address in ["192.0.2.7:7", "192.0.2.8:7"] {
        peers::echo(address);
    }
    site.client("client", "");
    site.fails("client", "nc -v 192.0.2.7 7", "denied");
    site.event("client", "ConnectionDenied", "TCP to 192.0.2.7:7 denied: husk.network.egress is Deny");
    assert_eq!(site.sh("client", "echo listed | nc 192.0.2.8 7").as_deref(), Ok("listed"));
    site.apply(&policy(
        "broker",
        "podSelector: {}, policyTypes: [Egress], egress: [{to: [{ipBlock: {cidr: 192.0.2.7/32}}]}]",
    ));
    site.until_output("client", "echo opened | nc 192.0.2.7 7", "opened");
}

// spec: NET-05
#[test]
fn loopback_needs_host_network_and_api_stays_closed() {
    let Some(mut site) = Site::start("listen: '127.0.0.1:8001'") else { return };
    peers::echo("127.0.0.1:7");
    site.client("plain", "hostAliases: [{ip: 127.0.0.1, hostnames: [api]}]");
    assert_eq!(site.client("host", "hostNetwork: true"), NODE);
    site.fails("plain", "nc -v 127.0.0.1 7", "refused");
    assert_eq!(site.sh("host", "echo local | nc localhost 7").as_deref(), Ok("local"));
    site.apply(&service("alias", "type: ExternalName, externalName: localhost"));
    for host in ["localhost", "127.0.0.1", "0.0.0.0", "::ffff:127.0.0.1", "api", "alias", NODE] {
        for pod in ["plain", "host"] {
            assert!(site.sh(pod, &format!("nc -z {host} 8001")).is_err(), "{pod}: {host}");
        }
    }
    site.fails("host", "curl -sS http://127.0.0.1:8001/version", "curl: (7)");
    site.event("host", "ConnectionDenied", "the agent's unauthenticated port");
}

#[test]
fn addresses_follow_the_interface() {
    let Some(mut site) = Site::start("") else { return };
    site.client("plain", "");
    site.client("host", "hostNetwork: true");
    site.apply(&service("public", "type: LoadBalancer, ports: [{port: 8080}]"));
    for address in [NODE, "203.0.113.5"] {
        if address != NODE {
            ip(&format!("address add {address}/32 dev lo"));
            ip(&format!("address delete {NODE}/32 dev lo"));
        }
        let pod = site.pod_until("plain", |pod| pod["status"]["hostIP"] == address);
        assert_eq!(pod["status"]["hostIPs"], json!([{"ip": address}, {"ip": NODE_V6}]));
        site.pod_until("host", |pod| pod["status"]["podIP"] == address);
        for (path, field) in [
            ("/api/v1/nodes/edge-7", "/status/addresses/0/address"),
            ("/api/v1/namespaces/default/services/public", "/status/loadBalancer/ingress/0/ip"),
        ] {
            site.until(path, |world| (world.get(path)?.ok().pointer(field)? == address).then_some(()));
        }
    }
    site.event("edge-7", "NodeAddressChanged", "203.0.113.5");
    let env = "env: [{name: IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}]";
    site.apply(&pod("late", "late", "restartPolicy: Never", &format!("image: busybox, command: [env], {env}")));
    site.until_logged("late", "IP=203.0.113.5");
}

#[test]
fn kill_ends_guests_blocked_in_network_calls() {
    let Some(mut site) = Site::start("") else { return };
    peers::serve("192.0.2.7:80", std::mem::forget);
    let _silent_name_server = std::net::UdpSocket::bind("192.0.2.53:53").expect("bound");
    std::fs::write(site.path("resolv.conf"), "nameserver 192.0.2.53\noptions timeout:30\n").expect("written");
    let scripts = [
        ("read", "nc 192.0.2.7 80"),
        (
            "write",
            "printf '%060000d' 0 > /tmp/a; cat /tmp/a /tmp/a /tmp/a /tmp/a /tmp/a /tmp/a /tmp/a /tmp/a > /tmp/b; nc 192.0.2.7 80 < /tmp/b",
        ),
        ("accept", "nc -l -p 80"),
        ("receive", "nc -u -l -p 53"),
        ("lookup", "while true; do nslookup silent.example; done"),
        ("request", "curl http://192.0.2.7/"),
    ];
    for (name, script) in scripts {
        let container = format!("image: busybox, command: [sh, -c, \"trap '' TERM; echo blocking; {script}\"]");
        site.apply(&pod(name, name, "restartPolicy: Never, terminationGracePeriodSeconds: 1", &container));
    }

    // The deadline is set once a guest ignores SIGTERM. Unlike a deletion, it keeps the pod's status.
    for (name, _) in scripts {
        site.until_logged(name, "blocking");
        site.send("PATCH", &format!("{PODS}/{name}"), &json!({"spec": {"activeDeadlineSeconds": 1}})).ok();
    }

    for (name, _) in scripts {
        let ended =
            site.pod_until(name, |pod| pod["status"]["containerStatuses"][0]["state"]["terminated"].is_object());
        let code = &ended["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"];
        assert_eq!(code, 137, "{name}: {:?}", site.container_log(name, "app"));
    }
}

#[test]
fn last_write_is_delivered_after_the_guest_has_exited() {
    let Some(mut site) = Site::start("") else { return };
    let listener = std::net::TcpListener::bind("192.0.2.7:7").expect("bound");
    site.apply(&pod(
        "sender",
        "sender",
        "restartPolicy: Never",
        "image: intruder, args: [fill-and-close, '192.0.2.7:7']",
    ));
    site.pod_until("sender", |pod| pod["status"]["phase"] == "Succeeded");
    let received = std::io::copy(&mut listener.accept().expect("a connection").0, &mut std::io::sink()).expect("read");
    assert_eq!(site.container_log("sender", "app"), Some(format!("{received}\n")));
}
