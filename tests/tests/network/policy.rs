//! NetworkPolicy.

use husk_test_support::namespace::NODE;
use husk_test_support::peers::{self, curl, has_curl};
use husk_test_support::site::{Site, named_server, pod, policy, service};
use husk_test_support::world::{is_ready, restarts};

// spec: NET-05
#[test]
fn ingress_is_selected_by_pod_namespace_and_cidr() {
    let Some(mut site) = Site::start("").filter(|_| has_curl()) else { return };
    let web = site.run("web", &named_server("web", "web", "", 8080));
    site.apply(&service(
        "web",
        "type: NodePort, selector: {app: web}, ports: [{port: 80, targetPort: http, nodePort: 30080}]",
    ));
    site.apply("{apiVersion: v1, kind: Namespace, metadata: {name: ops, labels: {team: ops}}}");
    site.apply(&pod("visitor, namespace: ops", "friend", "", "image: busybox, command: [sleep, '100000']"));
    for name in ["friend", "stranger"] {
        site.client(name, "");
    }
    site.until_output("ops/visitor", "curl -sS web.default && echo ' reached'", "web reached");

    let from =
        "[{podSelector: {matchLabels: {app: friend}}}, {ipBlock: {cidr: 192.0.2.0/24, except: [192.0.2.128/25]}}]";
    site.apply(&policy(
        "friends",
        &format!("podSelector: {{matchLabels: {{app: web}}}}, ingress: [{{from: {from}, ports: [{{port: http}}]}}]"),
    ));
    site.until_output("stranger", "nc -zv web 80", "denied");
    for target in [format!("{web} 8080"), format!("{NODE} 30080")] {
        site.fails("stranger", &format!("nc -zv {target}"), "denied");
    }
    site.fails("ops/visitor", "nc -zv web.default 80", "denied");
    assert_eq!(site.sh("friend", "curl -sS web").as_deref(), Ok("web"));
    assert_eq!(curl(&["--interface", "192.0.2.9", "http://192.0.2.1:30080/"]).as_deref(), Ok("web"));
    assert!(curl(&["--interface", "192.0.2.200", "http://192.0.2.1:30080/"]).is_err());
    assert_eq!(curl(&[&format!("http://{web}:8080/")]).as_deref(), Ok("web"), "the node is exempt, as its probes are");
    site.event("web", "ConnectionDenied", "TCP from pod default/stranger to port 8080 denied: NetworkPolicy friends");
    assert_eq!(site.metric("husk_network_denied_total{pod=\"web\",namespace=\"default\",direction=\"ingress\"}"), 5);

    site.apply(&policy("ops", "podSelector: {}, ingress: [{from: [{namespaceSelector: {matchLabels: {team: ops}}}]}]"));
    site.until_output("ops/visitor", "curl -sS web.default && echo ' reached'", "web reached");
    site.apply("{apiVersion: v1, kind: Namespace, metadata: {name: ops, labels: {team: other}}}");
    site.until_output("ops/visitor", "nc -zv web.default 80", "denied");
}

// spec: NET-05
#[test]
fn egress_covers_sockets_and_http_and_survives_a_restart() {
    let Some(mut site) = Site::start("") else { return };
    for address in ["192.0.2.7:7", "192.0.2.7:9"] {
        peers::echo(address);
    }
    peers::serve("192.0.2.7:80", peers::reflect);
    let rule = "{to: [{ipBlock: {cidr: 192.0.2.0/24}}], ports: [{port: 5, endPort: 8}]}";
    site.apply(&policy("narrow", &format!("podSelector: {{}}, policyTypes: [Egress], egress: [{rule}]")));
    site.run(
        "client",
        &pod("client", "client", "", "image: busybox, command: [sh, -c, 'nc -zv 192.0.2.7 9; sleep 100000']"),
    );
    for round in 0..2 {
        site.until("it runs", |world| world.pod("client").filter(|pod| is_ready(pod) && restarts(pod) == round));
        site.until_logged("client", "denied");
        assert_eq!(site.sh("client", "echo allowed | nc 192.0.2.7 7").as_deref(), Ok("allowed"));
        site.fails("client", "echo datagram | nc -u -w 1 192.0.2.7 7", "denied");
        site.fails("client", "curl -sS http://192.0.2.7/", "curl: (7)");
        if round == 0 {
            site.kill();
            site.start();
        }
    }

    site.sh("client", "n=100; while [ $n -lt 400 ]; do nc -z 192.0.2.7 $n; n=$((n+1)); done; true").expect("it runs");
    assert_eq!(
        site.metric("husk_network_denied_total{pod=\"client\",namespace=\"default\",direction=\"egress\"}"),
        303
    );
    site.event("client", "ConnectionDenied", "TCP to 192.0.2.7:9 denied: NetworkPolicy narrow isolates the pod");
    let events = site.get("/api/v1/namespaces/default/events").expect("a response").body;
    assert!(events.matches("ConnectionDenied").count() < 10, "{events}");

    site.husk_stdout(&["delete", "networkpolicy", "narrow"]);
    site.until_output("client", "curl -sS http://192.0.2.7/", "GET / HTTP/1.1");
}
