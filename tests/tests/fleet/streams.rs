//! Logs, exec, attach, cp, port forwarding and metrics through the API server, with and without a relay.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use husk_control_plane::{Options, wait_for};
use husk_test_support::hosts::{CLUSTER, Host, PRIVATE, has_nat, public_address};
use husk_test_support::world::{PODS, restarts};
use serde_json::json;

use crate::fleet::harness::Fleet;
use crate::fleet::kubectl::Kubectl;

/// The directory that the containers of a pod share, and that its web server serves.
const SHARED: &str = "/usr/share/nginx/html";

/// Creates a pod with the name of its node. The first container fails once, and then responds to each line of input.
fn create_pod(fleet: &Fleet, node: &str, has_server: bool) {
    let script = format!(
        "test -e {SHARED}/ran || {{ touch {SHARED}/ran; echo failed on {node}; exit 1; }}; echo on {node}; \
         while read line; do echo got $line; done"
    );
    let mounts = json!([{"name": "shared", "mountPath": SHARED}]);
    let command = ["sh", "-c", &script];
    let mut containers =
        vec![json!({"name": "app", "image": "busybox", "command": command, "stdin": true, "volumeMounts": mounts})];
    if has_server {
        containers.push(json!({
            "name": "web", "image": "nginx", "args": ["--port=8080"], "volumeMounts": mounts,
            "readinessProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 1},
        }));
    }
    let volumes = [json!({"name": "shared", "emptyDir": {}})];
    let spec = json!({"runtimeClassName": "husk", "nodeName": node, "containers": containers, "volumes": volumes});
    fleet.plane.create(PODS, &json!({"metadata": {"name": node}, "spec": spec}));
}

/// Waits until the API server reaches the second instance of a pod's first container.
fn wait_for_log(fleet: &Fleet, pod: &str) {
    wait_for("a restart", || fleet.pod(pod).filter(|pod| restarts(pod) == 1));
    fleet.ready_pod(pod);
    wait_for(&format!("the log of {pod}"), || {
        let (status, log) = fleet.plane.request("GET", &format!("{PODS}/{pod}/log?container=app"), None);
        (status == 200 && log.as_str()?.starts_with(&format!("on {pod}\n"))).then_some(())
    });
}

fn approve_serving_certificates(fleet: &Fleet, count: usize) {
    let path = "/apis/certificates.k8s.io/v1/certificatesigningrequests\
        ?fieldSelector=spec.signerName=kubernetes.io/kubelet-serving";
    let requests = wait_for("the requests", || {
        fleet.plane.get(path)["items"].as_array().filter(|requests| requests.len() >= count).cloned()
    });
    let names: Vec<&str> = requests.iter().filter_map(|request| request["metadata"]["name"].as_str()).collect();
    fleet.kubectl().ok(&[&["certificate", "approve"], &names[..]].concat());
}

fn exec(kubectl: Kubectl<'_>, pod: &str) {
    let mut session = kubectl.start(&["exec", "-i", pod, "--", "sh", "-c", "cat; echo bad >&2; exit 3"]);
    session.write("input\n");
    let output = session.finish();
    assert!(output.code == 3 && output.out == "input\n" && output.err.contains("\nbad\n"), "{output:?}");

    let mut terminal = kubectl.start_at_terminal(&format!("exec -it {pod} -- sh"));
    terminal.wait_for_output("$ ");
    terminal.write("echo $((6 * 7)); sleep 86400\r");
    terminal.wait_for_output("42\r\n");
    terminal.write("\x03");
    terminal.wait_for_output("^C\r\n$ ");
    terminal.write("exit 5\r");
    terminal.wait_for_output("command terminated with exit code 5");
    assert_eq!(terminal.finish().code, 5);
}

/// Writes a line to the container, whose response also appears in the followed log.
fn attach(kubectl: Kubectl<'_>, pod: &str) {
    let mut follow = kubectl.start(&["logs", "-f", pod]);
    follow.wait_for_output(&format!("on {pod}\n"));
    let (mut attach, line) = (kubectl.start(&["attach", "-i", pod]), format!("{}\n", kubectl.has_websockets));
    attach.write(&line);
    attach.wait_for_output(&format!("got {line}"));
    follow.wait_for_output(&format!("got {line}"));
}

/// Copies new content to the file `file` of a pod and back, and returns it.
fn copy(kubectl: Kubectl<'_>, pod: &str, length: usize) -> Vec<u8> {
    let dir = tempfile::tempdir().expect("a directory");
    let [original, returned] = ["a", "b"].map(|name| dir.path().join(name).display().to_string());
    let remote = format!("{pod}:{SHARED}/file");
    let content: Vec<u8> = (0..251).cycle().skip(kubectl.has_websockets.into()).take(length).collect();
    fs::write(&original, &content).expect("a file");
    kubectl.ok(&["cp", &original, &remote]);
    kubectl.ok(&["cp", &remote, &returned]);
    assert!(fs::read(returned).expect("a file") == content, "the copy differs");
    content
}

/// Downloads the file `file` from the web server of a pod.
fn port_forward(kubectl: Kubectl<'_>, pod: &str, expected: &[u8]) {
    let mut session = kubectl.start(&["port-forward", "--address=127.0.0.1", pod, ":8080"]);
    let line = session.wait_for_output("-> 8080");
    let mut stream = TcpStream::connect(line.split(' ').nth(2).expect("an address")).expect("a connection");
    stream.set_read_timeout(Some(Duration::from_secs(180))).expect("a timeout");
    stream.write_all(b"GET /file HTTP/1.1\r\nHost: pod\r\nConnection: close\r\n\r\n").expect("a request");
    let mut response = Vec::new();
    stream.read_to_end(&mut response).expect("a response");
    assert!(response.starts_with(b"HTTP/1.1 200"), "{}", String::from_utf8_lossy(&response));
    assert!(response.ends_with(expected), "the download differs");
    session.wait_for_output("Handling connection");
}

fn metrics(fleet: &Fleet, node: &str) {
    let series = [
        "\nnode_cpu_usage_seconds_total ".to_owned(),
        "\nnode_memory_working_set_bytes ".to_owned(),
        format!("\ncontainer_cpu_usage_seconds_total{{container=\"app\",namespace=\"default\",pod=\"{node}\"}} "),
        format!("\npod_memory_working_set_bytes{{namespace=\"default\",pod=\"{node}\"}} "),
    ];
    wait_for(&format!("the metrics of {node}"), || {
        let metrics = fleet.plane.get(&format!("/api/v1/nodes/{node}/proxy/metrics/resource"));
        metrics.as_str().filter(|text| series.iter().all(|series| text.contains(series))).map(drop)
    });
}

fn assert_address(fleet: &Fleet, node: &str, address: &str) {
    let node = fleet.node(node).expect("a Node");
    assert_eq!(node["status"]["addresses"], json!([{"type": "InternalIP", "address": address}]));
}

#[test]
fn kubectl_reaches_devices_directly_and_behind_nat() {
    // Without these features, the API server passes WebSocket on to the node instead of translating it to SPDY.
    let gates = "--feature-gates=TranslateStreamCloseWebsocketRequests=false,PortForwardWebsockets=false";
    // Before 1.30, the first is off and the second does not exist.
    let apiserver_args = if husk_control_plane::is_older_than(30) { Vec::new() } else { vec![gates.into()] };
    let options = Options { verify_kubelets: true, scheduler: false, apiserver_args, ..Options::default() };
    let Some(fleet) = Fleet::start(options).filter(|_| has_nat()) else { return };
    let relay = fleet.start_relay();
    let relayed = format!("{{serverTLSBootstrap: true, husk: {{cluster: {{relay: '{CLUSTER}:10270'}}}}}}");
    let devices = [
        fleet.join("direct", Host::public(1), "serverTLSBootstrap: true"),
        fleet.join("nat-a", Host::behind_nat(2), &relayed),
        fleet.join("nat-b", Host::behind_nat(3), &relayed),
    ];
    for device in &devices {
        create_pod(&fleet, &device.name, device.name != "nat-b");
    }
    approve_serving_certificates(&fleet, devices.len());
    for (device, address) in devices.iter().zip([&public_address(1), CLUSTER, CLUSTER]) {
        let name = &device.name;
        wait_for_log(&fleet, name);
        assert_address(&fleet, name, address);
        assert_eq!(fleet.kubectl().ok(&["logs", name, "--previous"]), format!("failed on {name}\n"));
        metrics(&fleet, name);
    }
    let log = fleet.relay_log();
    assert!(log.contains(&public_address(2)) && log.contains(&public_address(3)) && !log.contains(PRIVATE), "{log}");

    for (pod, has_websockets) in [("direct", true), ("direct", false), ("nat-a", true), ("nat-a", false)] {
        let kubectl = Kubectl { has_websockets, ..fleet.kubectl() };
        exec(kubectl, pod);
        attach(kubectl, pod);
        port_forward(kubectl, pod, &copy(kubectl, pod, 1_000_000));
    }

    drop(relay);
    assert!(fleet.kubectl().run(&["logs", "nat-a"]).failed().contains("connection refused"));
    let _relay = fleet.start_relay();
    for pod in ["nat-a", "nat-b"] {
        wait_for_log(&fleet, pod);
    }
}

#[test]
fn device_works_with_loss_and_delay() {
    let options = Options { scheduler: false, ..Options::default() };
    let Some(fleet) = Fleet::start(options).filter(|_| has_nat()) else { return };
    let (_relay, (host, link)) = (fleet.start_relay(), Host::behind_nat(1));
    link.impair(Duration::from_millis(100), 5);
    let device = fleet.join("far", (host, link), &format!("husk: {{cluster: {{relay: '{CLUSTER}:10270'}}}}"));
    create_pod(&fleet, "far", true);
    wait_for_log(&fleet, "far");
    let kubectl = fleet.kubectl();
    attach(kubectl, "far");
    port_forward(kubectl, "far", &copy(kubectl, "far", 100_000));
    kubectl.ok(&["delete", "pod", "far", "--grace-period=1"]);
    assert!(device.link.lost() > 0);
    assert_eq!(fleet.relay_log().matches("tunnel opened").count(), 1);
}

#[test]
fn node_and_relay_use_the_configured_proxy() {
    let Some(fleet) = Fleet::start(Options { scheduler: false, ..Options::default() }) else { return };
    let Some(proxy) = husk_control_plane::Proxy::start(CLUSTER) else { return };
    let _relay = fleet.start_relay();
    let config =
        json!({"husk": {"cluster": {"relay": format!("{CLUSTER}:10270")}, "network": {"httpsProxy": proxy.url()}}});
    let _device = fleet.join("proxied", Host::public(1), &config.to_string());

    create_pod(&fleet, "proxied", false);
    wait_for_log(&fleet, "proxied");
    for port in [fleet.plane.port(), 10270] {
        assert!(proxy.log().contains(&format!("CONNECT {CLUSTER}:{port}")), "{}", proxy.log());
    }
    assert!(!fleet.relay_log().contains(&public_address(1)));
}
