//! Services and their names.

use std::collections::BTreeSet;
use std::net::{TcpListener, UdpSocket};

use husk_test_support::namespace::NODE;
use husk_test_support::peers::{self, STUCK, curl, has_curl};
use husk_test_support::site::{Site, gated_server, named_server, pod, service};
use serde_json::{Value, json};

const WEB: &str = "selector: {app: web}, ports: [{port: 80, targetPort: http}]";

/// Returns the names of the pods that respond to six requests.
fn responders(site: &Site, url: &str) -> Vec<String> {
    let output = site.sh("client", &format!("for n in 1 2 3 4 5 6; do curl -sS {url}; echo; done")).expect("it runs");
    output.lines().map(str::to_owned).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Waits until the EndpointSlices of `web` have these conditions, by pod.
fn until_slices(site: &mut Site, expected: &Value) {
    let path =
        "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices?labelSelector=kubernetes.io/service-name%3Dweb";
    site.until(&expected.to_string(), |world| {
        let slices = world.get(path)?.ok();
        let endpoints = slices["items"].as_array()?.iter().filter_map(|slice| slice["endpoints"].as_array()).flatten();
        let conditions = endpoints.map(|each| {
            let flags = ["ready", "serving", "terminating"].map(|name| each["conditions"][name].clone());
            (each["targetRef"]["name"].as_str().unwrap_or_default().to_owned(), json!(flags))
        });
        (Value::Object(conditions.collect()) == *expected).then_some(())
    });
}

// spec: NET-03
#[test]
fn only_ready_pods_get_connections() {
    let Some(mut site) = Site::start("") else { return };
    site.apply(&[service("web", WEB), gated_server("a", "web", 8081), gated_server("b", "web", 8082)].concat());
    site.client("client", "");
    site.fails("client", "nc -v web 80", "refused");
    site.set_ready("a", true);
    assert_eq!(responders(&site, "web"), ["a"]);
    until_slices(&mut site, &json!({"a": [true, true, false], "b": [false, false, false]}));
    site.set_ready("b", true);
    assert_eq!(responders(&site, "web"), ["a", "b"]);
    site.set_ready("a", false);
    assert_eq!(responders(&site, "$WEB_SERVICE_HOST:$WEB_SERVICE_PORT"), ["b"]);
    site.set_ready("a", true);

    // The preStop hook keeps the pod serving, but it gets new connections only while no other pod is ready.
    site.delete("b");
    site.event("b", "Killing", "");
    assert_eq!(responders(&site, "web"), ["a"]);
    site.send("PATCH", "/api/v1/namespaces/default/pods/a", &json!({"metadata": {"labels": {"app": "other"}}})).ok();
    until_slices(&mut site, &json!({"b": [false, true, true]}));
    assert_eq!(responders(&site, "web"), ["b"]);
    site.fails("client", "nc -v web 81", "refused");
}

// spec: NET-04
#[test]
fn names_resolve_along_the_search_path() {
    let Some(mut site) = Site::start("") else { return };
    site.apply(&[service("web", WEB), service("peers", &format!("clusterIP: None, {WEB}"))].concat());
    site.apply(&service("early", &format!("clusterIP: None, publishNotReadyAddresses: true, {WEB}")));
    site.apply(&service("alias", "type: ExternalName, externalName: web.default.svc.cluster.local"));
    site.apply(&[gated_server("a", "web", 80), gated_server("b", "web", 80)].concat());
    site.client("client", "");
    site.set_ready("a", true);
    let [a, b] = ["a", "b"]
        .map(|name| site.pod_until(name, |pod| pod["status"]["podIP"].is_string())["status"]["podIP"].clone());
    let cluster_ip = site.object("/api/v1/namespaces/default/services/web")["spec"]["clusterIP"].clone();
    let dashed = format!("{}.default.pod", b.as_str().expect("an address").replace('.', "-"));
    for (name, expected) in [
        ("web", vec![&cluster_ip]),
        ("web.default", vec![&cluster_ip]),
        ("WEB.default.svc", vec![&cluster_ip]),
        ("web.default.svc.cluster.local.", vec![&cluster_ip]),
        ("alias", vec![&cluster_ip]),
        ("kubernetes.default", vec![&json!("10.96.0.1")]),
        ("peers", vec![&a]),
        ("a.peers", vec![&a]),
        ("a.peers.default.svc.cluster.local", vec![&a]),
        ("b.peers", vec![]),
        ("early", vec![&a, &b]),
        (&dashed, vec![&b]),
        ("web.other", vec![]),
    ] {
        let output = site.sh("client", &format!("nslookup {name}")).unwrap_or_default();
        let found: BTreeSet<_> = output
            .lines()
            .filter(|line| line.starts_with("Address"))
            .filter_map(|line| line.rsplit(' ').next())
            .collect();
        assert_eq!(found, expected.iter().filter_map(|ip| ip.as_str()).collect(), "{name}");
    }
    assert_eq!(responders(&site, "a.peers"), ["a"]);
    assert_eq!(
        site.sh("client", "echo $KUBERNETES_SERVICE_HOST:$KUBERNETES_SERVICE_PORT").as_deref(),
        Ok("10.96.0.1:443")
    );
}

// spec: NET-03
#[test]
fn node_port_and_load_balancer_listen_on_the_node() {
    let Some(mut site) = Site::start("").filter(|_| has_curl()) else { return };
    let holder = TcpListener::bind("0.0.0.0:8080").expect("bound");
    let ports = "ports: [{port: 8080, targetPort: http, nodePort: 30080}]";
    site.apply(&service(
        "web",
        &format!("type: LoadBalancer, loadBalancerSourceRanges: [{NODE}/32], selector: {{app: web}}, {ports}"),
    ));
    let (node_port, load_balancer) = (format!("http://{NODE}:30080/"), format!("http://{NODE}:8080/"));
    assert_eq!(curl(&[&node_port]), Err(7), "a Service without endpoints refuses");
    site.apply(&[gated_server("a", "web", 80), gated_server("b", "web", 80)].concat());
    site.set_ready("a", true);
    site.set_ready("b", true);
    let responders =
        |url: &str| (0..4).flat_map(|_| curl(&[url])).collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>();
    assert_eq!(responders(&node_port), ["a", "b"]);
    site.event("web", "FailedToListen", "cannot listen on TCP port 8080 of the node: the port is in use");
    drop(holder);
    site.until("the load balancer listens", |_| curl(&[&load_balancer]).ok());
    assert!(curl(&["--interface", "192.0.2.9", &load_balancer]).is_err(), "outside the source ranges");
    assert!(curl(&["--interface", "192.0.2.9", &node_port]).is_ok());

    // The Service and its addresses survive a power failure.
    let before = site.object("/api/v1/namespaces/default/services/web")["spec"].clone();
    site.kill();
    site.start();
    site.until("the node port listens again", |_| curl(&[&node_port]).ok());
    assert_eq!(site.object("/api/v1/namespaces/default/services/web")["spec"], before);
    until_slices(&mut site, &json!({"a": [true, true, false], "b": [true, true, false]}));
    site.husk_stdout(&["delete", "service", "web"]);
    site.until("the node port is closed", |_| (curl(&[&node_port]) == Err(7)).then_some(()));
}

#[test]
fn session_affinity_keeps_a_client_with_its_pod() {
    let Some(mut site) = Site::start("") else { return };
    site.apply(&service("web", &format!("sessionAffinity: ClientIP, {WEB}")));
    for name in ["a", "b"] {
        site.run(name, &named_server(name, "web", "", 80));
    }
    site.client("client", "");
    let first = responders(&site, "web");
    assert_eq!(first.len(), 1, "{first:?}");
    site.delete(&first[0]);
    site.event(&first[0], "Killing", "");
    assert_eq!(responders(&site, "web"), [if first[0] == "a" { "b" } else { "a" }]);
}

#[test]
fn datagrams_pass_through_cluster_ip_and_node_port() {
    let Some(mut site) = Site::start("") else { return };
    site.apply(&service(
        "udp",
        "type: NodePort, selector: {app: udp}, ports: [{protocol: UDP, port: 53, targetPort: 5353, nodePort: 30053}]",
    ));
    site.run("udp", &pod("udp", "udp", "", "image: intruder, args: [echo-datagrams, '0.0.0.0:5353']"));
    site.until_logged("udp", "listening");
    site.client("client", "");
    site.until_output("client", "echo inside | nc -u -w 1 udp 53", "inside");
    for (local, node) in [("192.0.2.9:0", "192.0.2.1:30053"), ("[2001:db8:2::9]:0", "[2001:db8:1::10]:30053")] {
        let (socket, mut reply) = (UdpSocket::bind(local).expect("bound"), vec![0; 10_000]);
        socket.connect(node).and_then(|()| socket.set_read_timeout(Some(STUCK))).expect("connected");
        socket.send(&[7; 9000]).expect("sent");
        assert_eq!(socket.recv(&mut reply).expect("a reply"), 9000, "{node}");
    }
}

#[test]
fn services_without_selectors_use_listed_endpoints() {
    let Some(mut site) = Site::start("") else { return };
    peers::echo("192.0.2.7:7");
    site.client("client", "");
    site.apply(&[service("old", "ports: [{port: 70}]"), service("new", "ports: [{name: echo, port: 70}]")].concat());
    site.apply("{apiVersion: v1, kind: Endpoints, metadata: {name: old}, subsets: [{addresses: [{ip: 192.0.2.7}], ports: [{port: 7}]}]}");
    site.apply(
        "{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: new-1, labels: {kubernetes.io/service-name: new}}, \
         addressType: IPv4, ports: [{name: echo, port: 7}], endpoints: [{addresses: [192.0.2.7]}, {addresses: [192.0.2.8], conditions: {ready: false}}]}",
    );
    for round in 0..2 {
        site.until_output("client", "echo a | nc old 70 && echo b | nc new 70 && echo c | nc new 70", "a\nb\nc");
        if round == 0 {
            site.kill();
            site.start();
        }
    }
}

#[test]
fn kubernetes_service_leads_to_the_authenticated_api() {
    let Some(mut site) = Site::start("secureListen: '0.0.0.0:6443'") else { return };
    site.client("client", "");
    let credentials = site.data.join("credentials").display().to_string();
    site.husk_stdout(&["kubeconfig", "--server", &format!("https://{NODE}:6443"), "--credentials", &credentials]);
    site.kill();
    site.start();
    site.until_output("client", "nc -zv kubernetes 443", "open");
    let path = "/api/v1/namespaces/default/endpoints/kubernetes";
    site.until(path, |world| (world.get(path)?.body.contains(NODE)).then_some(()));
}

#[test]
fn readiness_changes_do_not_rewrite_endpoints_on_disk() {
    let Some(mut site) = Site::start("") else { return };
    site.apply(&[service("web", WEB), gated_server("a", "web", 80)].concat());
    site.set_ready("a", true);
    until_slices(&mut site, &json!({"a": [true, true, false]}));
    site.kill();
    // Opening the store copies its compressed journal into the database.
    let boot = husk_store::Boot { id: String::new(), uptime: std::time::Duration::ZERO };
    husk_store::Store::open(&site.data.join("state.redb"), husk_store::Options::new(boot)).expect("it opens");
    let stored = std::fs::read(site.data.join("state.redb")).expect("the store");
    let contains = |text: &str| stored.windows(text.len()).any(|window| window == text.as_bytes());
    assert!(contains("\"EndpointSlice\"") && !contains("\"targetRef\""));
}
