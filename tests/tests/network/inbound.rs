//! `hostPort` and `hostNetwork`.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, UdpSocket};

use husk_test_support::namespace::{NODE, NODE_V6};
use husk_test_support::peers::{STUCK, connect, curl, has_curl};
use husk_test_support::site::{Site, named_server, pod, service};
use husk_test_support::world::restarts;
use serde_json::Value;

/// Returns a web server with a host port, given by its fields.
fn published(name: &str, host: &str) -> String {
    let probe = "readinessProbe: {httpGet: {port: 80}, periodSeconds: 1, timeoutSeconds: 60}";
    pod(name, name, "", &format!("image: nginx, ports: [{{containerPort: 80, {host}}}], {probe}"))
}

fn status(url: &str) -> Result<String, i32> {
    curl(&["-o", "/dev/null", "-w", "%{http_code}", url])
}

#[test]
fn no_other_listener_answers_for_a_pod() {
    let Some(mut site) = Site::start("") else { return };
    site.run("neighbour", &published("neighbour", "hostPort: 8001"));
    let _daemon = TcpListener::bind("0.0.0.0:8002").expect("a free port");

    let cases = [
        ("http", "readinessProbe: {httpGet: {port: 8001}, periodSeconds: 1}", "Unhealthy"),
        ("tcp", "livenessProbe: {tcpSocket: {port: 8002}, periodSeconds: 1}", "Unhealthy"),
        ("hook", "lifecycle: {postStart: {httpGet: {port: 8001}}}", "FailedPostStartHook"),
    ];
    for (name, handler, _) in cases {
        site.apply(&pod(name, name, "", &format!("image: busybox, command: [sleep, '3600'], {handler}")));
    }
    for (name, _, reason) in cases {
        site.event(name, reason, "failed");
    }
}

// spec: NET-02
#[test]
fn host_port_serves_all_or_one_address() {
    let Some(mut site) = Site::start("").filter(|_| has_curl()) else { return };
    site.run("all", &published("all", "hostPort: 8001"));
    site.run("one", &published("one", "hostPort: 24091, hostIP: 127.0.0.1"));
    for round in 0..2 {
        for host in ["127.0.0.1", NODE, &format!("[{NODE_V6}]")] {
            assert_eq!(status(&format!("http://{host}:8001/")).as_deref(), Ok("200"), "{host}");
        }
        assert_eq!(status("http://127.0.0.1:24091/").as_deref(), Ok("200"));
        assert_eq!(status(&format!("http://{NODE}:24091/")), Err(7));
        if round == 0 {
            site.kill();
            site.start();
            for name in ["all", "one"] {
                site.pod_until(name, |pod| restarts(pod) == 1 && husk_test_support::world::is_ready(pod));
            }
        }
    }
    site.delete("all");
    site.wait_until_gone("all");
    TcpListener::bind("0.0.0.0:8001").expect("the port is free again");
}

// spec: NET-02
#[test]
fn guest_sees_the_client_address() {
    let Some(mut site) = Site::start("") else { return };
    let listen = |flags: &str, protocol: &str| {
        format!(
            "image: busybox, command: [sh, -c, 'echo reply | nc -lv {flags} -p 7'], ports: [{{containerPort: 7, hostPort: 7007, protocol: {protocol}}}]"
        )
    };
    site.apply(&(pod("tcp", "tcp", "", &listen("", "TCP")) + &pod("udp", "udp", "", &listen("-u", "UDP"))));
    site.until_logged("tcp", "listening");
    let mut stream = connect("192.0.2.1:7007");
    let mut reply = [0; 6];
    stream.read_exact(&mut reply).expect("a reply");
    assert_eq!(&reply, b"reply\n");
    site.until_logged("tcp", &format!("from {}", stream.local_addr().expect("bound")));

    // A connected socket accepts a reply only from the address that it sent to.
    site.until_logged("udp", "listening");
    let socket = UdpSocket::bind("192.0.2.9:0").expect("bound");
    socket.connect("192.0.2.1:7007").and_then(|()| socket.set_read_timeout(Some(STUCK))).expect("connected");
    socket.send(b"request\n").expect("sent");
    assert_eq!(socket.recv(&mut reply).expect("a reply"), 6);
    let log = site.until_logged("udp", "request");
    assert!(log.contains(&format!("from {}", socket.local_addr().expect("bound"))), "{log}");
}

// spec: NET-02
#[test]
fn port_conflict_leaves_the_pod_pending() {
    let Some(mut site) = Site::start("") else { return };
    site.run("first", &published("first", "hostPort: 8001, hostIP: 127.0.0.1"));
    site.run("elsewhere", &published("elsewhere", "hostPort: 8001, hostIP: 127.0.0.2"));
    site.run("datagrams", &published("datagrams", "hostPort: 8001, protocol: UDP"));
    site.apply(&published("second", "hostPort: 8001"));
    let message = "0/1 nodes are available: 1 node(s) didn't have free ports for the requested pod ports.";
    let is_blocked =
        |pod: &Value| pod["status"]["phase"] == "Pending" && pod["status"]["conditions"][0]["message"] == message;
    site.pod_until("second", is_blocked);
    site.kill();
    site.start();
    site.wait_until_running("first");
    site.delete("first");
    site.wait_until_gone("first");
    site.pod_until("second", is_blocked);
    site.delete("elsewhere");
    site.wait_until_running("second");

    // A pod that has finished frees its port.
    let job = "image: busybox, command: ['true'], ports: [{containerPort: 80, hostPort: 8002}]";
    site.apply(&(pod("job", "job", "restartPolicy: Never", job) + &published("next", "hostPort: 8002")));
    site.wait_until_running("next");
}

#[test]
fn port_of_another_process_is_reported_and_retried() {
    let Some(mut site) = Site::start("") else { return };
    let other = TcpListener::bind("0.0.0.0:8001").expect("bound");
    site.apply(&published("web", "hostPort: 8001"));
    site.event("web", "FailedCreatePodSandBox", "cannot listen on TCP port 8001 of the node: the port is in use");
    assert_eq!(site.pod("web").expect("it exists")["status"]["phase"], "Pending");
    drop(other);
    site.wait_until_running("web");
}

// spec: NET-02
#[test]
fn host_network_binds_the_node_addresses() {
    let Some(mut site) = Site::start("").filter(|_| has_curl()) else { return };
    let container = "image: nginx, args: ['--port=8080'], ports: [{containerPort: 8080}], \
                     readinessProbe: {httpGet: {port: 8080}, periodSeconds: 1, timeoutSeconds: 60}";
    assert_eq!(site.run("web", &pod("web", "web", "hostNetwork: true", container)), NODE);
    for host in ["127.0.0.1", NODE] {
        assert_eq!(status(&format!("http://{host}:8080/")).as_deref(), Ok("200"));
    }
    site.apply(&husk_test_support::site::service("web", "selector: {app: web}, ports: [{port: 80, targetPort: 8080}]"));
    site.client("client", "");
    site.sh("client", &format!("curl -fsS http://web/ && curl -fsS http://{NODE}:8080/")).expect("reachable");
    site.apply(&published("rival", "hostPort: 8080"));
    site.event("rival", "FailedScheduling", "didn't have free ports");
}

#[test]
fn localhost_listener_is_not_published() {
    let Some(mut site) = Site::start("") else { return };
    let container =
        "image: busybox, command: [nc, -lkv, -s, 127.0.0.1, -p, '7'], ports: [{containerPort: 7, hostPort: 7007}]";
    site.apply(&pod("private", "private", "", container));
    site.until_logged("private", "listening");
    let read = std::net::TcpStream::connect("127.0.0.1:7007").and_then(|mut stream| stream.read(&mut [0]));
    assert!(read.is_err(), "{read:?}");
    site.event("private", "PortNotReachable", "listens on localhost only");

    site.apply(&pod(
        "host",
        "private",
        "hostNetwork: true",
        "image: busybox, command: [nc, -lkv, -s, 127.0.0.1, -p, '7']",
    ));
    site.apply(&husk_test_support::site::service("private", "selector: {app: private}, ports: [{port: 7}]"));
    site.until_logged("host", "listening");
    site.client("client", "");
    for _ in 0..2 {
        site.fails("client", "nc -zv private 7", "refused");
    }
}

#[test]
fn flood_is_charged_to_its_target() {
    let Some(mut site) = Site::start("").filter(|_| has_curl()) else { return };
    site.run("neighbour", &published("neighbour", "hostPort: 8001"));
    let limits = "resources: {limits: {memory: 6Mi}}";
    site.run("small", &pod("small", "small", "", &format!("image: nginx, ports: [{{containerPort: 80, hostPort: 8002}}], {limits}, readinessProbe: {{tcpSocket: {{port: 80}}, periodSeconds: 1, timeoutSeconds: 60}}")));
    let mut flood = Vec::new();
    for _ in 0..200 {
        // A connection may be reset before `connect` returns.
        flood.extend(
            std::net::TcpStream::connect("127.0.0.1:8002").inspect(|mut stream| drop(stream.write_all(b"GET / HT"))),
        );
    }
    site.event("small", "NetworkOverloaded", "dropping connections to TCP port 80");
    assert!(site.metric("husk_network_dropped_total{pod=\"small\",namespace=\"default\"}") > 0);
    assert_eq!(status("http://127.0.0.1:8001/").as_deref(), Ok("200"));
    drop(flood);
    site.until("it serves again", |_| status("http://127.0.0.1:8002/").ok());
    assert_eq!(restarts(&site.pod("small").expect("it exists")), 0);
}

// spec: NET-02
#[test]
fn host_port_may_equal_the_container_port() {
    let Some(mut site) = Site::start("").filter(|_| has_curl()) else { return };
    site.run("before", &named_server("before", "before", "", 8080));
    let published = named_server("web", "web", "", 8080);
    site.run("web", &published.replace("containerPort: 8080", "containerPort: 8080, hostPort: 8080"));
    site.run("after", &named_server("after", "after", "", 8080));
    assert_eq!(curl(&[&format!("http://{NODE}:8080/")]).as_deref(), Ok("web"));
    // The port is still exclusive on the node.
    site.apply(&service("late", "type: LoadBalancer, selector: {app: after}, ports: [{port: 8080}]"));
    site.event("late", "FailedToListen", "the port is in use");
    site.apply(&service("early", "selector: {app: before}, ports: [{port: 8080}]"));
    let script = "until wget -qO- early:8080 && wget -qO- late:8080; do sleep 1; done; echo; sleep 1000";
    site.apply(&pod("client", "client", "", &format!("image: busybox, command: [sh, -c, '{script}']")));
    site.until_logged("client", "beforeafter");
}

// spec: NET-03
#[test]
fn load_balancer_port_may_equal_the_target_port() {
    let Some(mut site) = Site::start("").filter(|_| has_curl()) else { return };
    site.run("web", &named_server("web", "web", "", 8080));
    site.apply(&service("web", "type: LoadBalancer, selector: {app: web}, ports: [{port: 8080}]"));
    assert_eq!(site.until("the load balancer listens", |_| curl(&[&format!("http://{NODE}:8080/")]).ok()), "web");
}

// spec: NET-02
#[test]
fn udp_host_port_may_equal_the_container_port() {
    let Some(mut site) = Site::start("") else { return };
    let listen = "image: busybox, command: [sh, -c, 'echo reply | nc -lv -u -p 7007']";
    site.apply(&pod("before", "before", "", listen));
    site.until_logged("before", "listening");
    let ports = "ports: [{containerPort: 7007, hostPort: 7007, protocol: UDP}]";
    site.apply(&pod("udp", "udp", "", &format!("{listen}, {ports}")));
    site.until_logged("udp", "listening");
    UdpSocket::bind("192.0.2.9:0").and_then(|socket| socket.send_to(b"request\n", "192.0.2.1:7007")).expect("sent");
    site.until_logged("udp", "request");
}
