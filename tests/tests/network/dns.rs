//! Name resolution through real name servers.

use std::net::UdpSocket;

use husk_prerequisites::DNSMASQ;
use husk_test_support::husk::seed;
use husk_test_support::peers::{self, Process, program};
use husk_test_support::site::{Site, service};
use husk_test_support::wait;

/// Starts dnsmasq as the authority for `plant.example`. It logs its queries to the file `ADDRESS.log`.
pub(crate) fn dnsmasq(site: &mut Site, address: &str, records: &[&str]) -> Option<Process> {
    let (mut command, log) = (program(DNSMASQ, "dnsmasq")?, site.path(&format!("{address}.log")));
    command.args(["--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", "--bind-interfaces"]);
    command.args(["--local=/#/", "--local-ttl=300", "--log-queries", &format!("--listen-address={address}")]);
    command.args(records.iter().map(|record| format!("--host-record={record}")));
    let process =
        Process(command.stderr(std::fs::File::create(&log).expect("a file")).spawn().expect("dnsmasq starts"));
    site.until("dnsmasq has started", |_| std::fs::read_to_string(&log).ok().filter(|log| log.contains("started")));
    Some(process)
}

fn set_resolv_conf(site: &Site, text: &str) {
    std::fs::write(site.path("resolv.conf"), text).expect("written");
}

// spec: NET-04
#[test]
fn external_names_resolve_and_are_cached() {
    let Some(mut site) = Site::start("") else { return };
    let Some(_first) = dnsmasq(&mut site, "127.0.0.53", &["broker.plant.example,192.0.2.7,2001:db8:2::7"]) else {
        return;
    };
    set_resolv_conf(&site, "# DHCP\r\nnameserver 127.0.0.53\r\nsearch plant.example\r\nunknown line\r\n");
    peers::echo("192.0.2.7:7");
    site.client("client", "");
    site.apply(&service("upstream", "type: ExternalName, externalName: broker.plant.example"));
    site.until_output("client", "nslookup upstream", "192.0.2.7");
    for name in ["broker", "broker.plant.example", "BROKER.plant.example.", "upstream.default.svc"] {
        let found = site.sh("client", &format!("nslookup {name}")).expect(name);
        assert!(found.contains("Address 1: 192.0.2.7") && found.contains("Address 2: 2001:db8:2::7"), "{found}");
        assert_eq!(site.sh("client", &format!("echo hello | nc {name} 7")).as_deref(), Ok("hello"));
    }
    site.fails("client", "nslookup missing.plant.example", "can't resolve");
    site.fails("client", "nslookup missing.default.svc.cluster.local", "can't resolve");
    let queries = std::fs::read_to_string(site.path("127.0.0.53.log")).expect("a log");
    assert_eq!(queries.matches("query[A] broker.plant.example from").count(), 1, "{queries}");
    assert!(!queries.contains("cluster.local"), "{queries}");

    // A new lease brings another server.
    let Some(_second) = dnsmasq(&mut site, "127.0.0.54", &["broker.plant.example,192.0.2.8"]) else { return };
    set_resolv_conf(&site, "nameserver 127.0.0.54\n");
    site.until_output("client", "nslookup broker.plant.example", "192.0.2.8");
}

#[test]
fn dns_policy_config_and_aliases_apply() {
    let Some(mut site) = Site::start("") else { return };
    peers::ip("address add 192.0.2.53/32 dev lo");
    let Some(_node) = dnsmasq(&mut site, "127.0.0.53", &["db.plant.example,192.0.2.1"]) else { return };
    let Some(_own) = dnsmasq(&mut site, "192.0.2.53", &["db.plant.example,192.0.2.2"]) else { return };
    set_resolv_conf(&site, "nameserver 127.0.0.53\n");
    let own = "dnsConfig: {nameservers: [192.0.2.53], searches: [plant.example], options: [{name: ndots, value: '2'}]}";
    for (name, spec, query, address, has_cluster_names) in [
        ("first", "dnsConfig: {searches: [plant.example]}", "db", "192.0.2.1", true),
        ("default", "dnsPolicy: Default", "db.plant.example", "192.0.2.1", false),
        ("none", &format!("dnsPolicy: None, {own}"), "db", "192.0.2.2", false),
        ("host", "hostNetwork: true", "db.plant.example", "192.0.2.1", false),
        ("both", "hostNetwork: true, dnsPolicy: ClusterFirstWithHostNet", "db.plant.example", "192.0.2.1", true),
        (
            "alias",
            "hostAliases: [{ip: '2001:db8:2::3', hostnames: [db.plant.example]}]",
            "db.plant.example",
            "2001:db8:2::3",
            true,
        ),
    ] {
        site.client(name, spec);
        site.until_output(name, &format!("nslookup {query}"), address);
        assert_eq!(site.sh(name, "nslookup kubernetes.default").is_ok(), has_cluster_names, "{name}");
    }
    let file = site.sh("none", "cat /etc/resolv.conf").expect("a file");
    assert_eq!(file, "search plant.example\nnameserver 192.0.2.53\noptions ndots:2 timeout:5 attempts:2");

    // A pod's own name server is subject to its policies.
    site.client("sly", "dnsPolicy: None, dnsConfig: {nameservers: [127.0.0.53]}");
    site.fails("sly", "nslookup db.plant.example", "can't resolve");
    site.event("sly", "ConnectionDenied", "UDP to 127.0.0.53:53");
}

#[test]
fn failing_name_servers_are_bounded_and_reported() {
    let Some(mut site) = Site::start("") else { return };
    let _silent = UdpSocket::bind("192.0.2.51:53").expect("bound");
    peers::respond_to_datagrams("192.0.2.52:53", |query| [&query[..2], &[0x81; 40][..]].concat());
    let Some(_good) = dnsmasq(&mut site, "127.0.0.53", &["db.plant.example,192.0.2.1"]) else { return };
    let quick = "options: [{name: timeout, value: '1'}, {name: attempts, value: '1'}]";
    for (name, server) in [("silent", "192.0.2.51"), ("junk", "192.0.2.52")] {
        site.client(name, &format!("dnsConfig: {{nameservers: [{server}], {quick}}}"));
        assert!(site.sh(name, "nslookup db.plant.example").is_err());
        site.event(name, "DNSLookupFailed", server);
        site.sh(name, "nslookup kubernetes").expect("cluster names need no server");
    }
    // The next server takes over from one that hangs.
    set_resolv_conf(&site, "nameserver 192.0.2.51\nnameserver 127.0.0.53\noptions timeout:1\n");
    site.client("patient", "");
    // The agent may use the previous file for another second.
    wait::until_true("the second server responds", || {
        site.sh("patient", "nslookup db.plant.example").is_ok_and(|found| found.contains("192.0.2.1"))
    });
}

// spec: INIT-09
#[test]
fn init_containers_wait_for_their_services() {
    let Some(mut site) = Site::start("") else { return };
    site.apply(&std::fs::read_to_string(seed("gateway.yaml")).expect("the example"));
    for name in ["broker", "historian"] {
        let waiting = format!("{name} has no address");
        site.until(&waiting, |world| {
            world.container_log("gateway", &format!("find-{name}")).filter(|log| log.contains(&waiting))
        });
        assert_eq!(site.pod("gateway").expect("it exists")["status"]["phase"], "Pending");
        site.apply(&service(name, "ports: [{port: 1883, targetPort: 11883}]"));
    }
    site.until("the app", |world| {
        world.container_log("gateway", "forwarder").filter(|log| log == "forwarding readings\n")
    });
}

#[test]
fn link_local_server_is_reached_in_its_zone() {
    let Some(mut site) = Site::start("") else { return };
    peers::ip("link add wan type veth peer name other");
    for command in ["link set wan up", "link set other up", "address add fe80::53/64 dev wan nodad"] {
        peers::ip(command);
    }
    let Some(_server) = dnsmasq(&mut site, "fe80::53", &["broker.plant.example,192.0.2.7"]) else { return };
    set_resolv_conf(&site, "nameserver fe80::53%wan\n");
    site.client("client", "");
    site.until_output("client", "nslookup broker.plant.example", "192.0.2.7");
    // The same address in another zone is another machine.
    set_resolv_conf(&site, "nameserver fe80::53%lo\noptions timeout:1 attempts:1\n");
    site.until_output("client", "nslookup broker.plant.example", "can't resolve");
}

#[test]
fn local_server_is_used_if_none_is_configured() {
    let Some(mut site) = Site::start("") else { return };
    site.client("client", "");
    site.fails("client", "nslookup broker.plant.example", "can't resolve");
    site.event("client", "DNSLookupFailed", "the node has no name server");

    let Some(_server) = dnsmasq(&mut site, "127.0.0.1", &["broker.plant.example,192.0.2.7"]) else { return };
    site.until_output("client", "nslookup broker.plant.example", "192.0.2.7");
    set_resolv_conf(&site, "search plant.example\n");
    site.until_output("client", "nslookup broker", "192.0.2.7");
}
