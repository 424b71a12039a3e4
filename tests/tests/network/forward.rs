//! Port forwarding with the real clients.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use husk_kubectl::Kubectl;
use husk_prerequisites::{kubectl, python_client};
use husk_test_support::peers::{self, Process, curl, has_curl};
use husk_test_support::site::{Site, named_server, policy, service};

const API: &str = "127.0.0.1:8001";

#[test]
fn kubectl_forwards_to_pods_and_services() {
    let Some(mut site) = Site::start(&format!("listen: '{API}'")).filter(|_| has_curl()) else { return };
    site.apply(
        &[
            service("web", "selector: {app: web}, ports: [{port: 8080, targetPort: http}]"),
            policy("closed", "podSelector: {}"),
        ]
        .concat(),
    );
    site.run("web", &named_server("web", "web", "", 80));
    site.client("host", "hostNetwork: true");
    peers::serve("127.0.0.1:9000", peers::reflect);
    let mut local_port = 7000;
    for program in kubectl::oldest_and_newest() {
        let kubectl = Kubectl::new(&program, API.parse().expect("an address"));
        for (target, port, over_websocket, expected) in [
            ("pod/web", 80, true, Some("web")),
            ("pod/web", 80, false, Some("web")),
            ("service/web", 8080, true, Some("web")),
            ("pod/web", 81, true, None),
            // A pod on the host network does not open the node's ports.
            ("pod/host", 9000, true, None),
        ] {
            local_port += 1;
            let mut command = kubectl.command(&["port-forward", target, &format!("{local_port}:{port}")]);
            command
                .env("KUBECTL_PORT_FORWARD_WEBSOCKETS", over_websocket.to_string())
                .stdout(Stdio::piped())
                .stderr(Stdio::null());
            let mut forwarder = Process(command.spawn().expect("kubectl starts"));
            let mut lines = BufReader::new(forwarder.0.stdout.take().expect("piped")).lines();
            assert!(lines.next().is_some_and(|line| line.is_ok_and(|line| line.starts_with("Forwarding from"))));
            for _ in 0..3 {
                assert_eq!(
                    curl(&[&format!("http://127.0.0.1:{local_port}/")]).ok().as_deref(),
                    expected,
                    "{target} {port}"
                );
            }
        }
    }
}

#[test]
fn python_client_forwards_to_a_pod() {
    const SCRIPT: &str = r#"
import sys

from kubernetes import client, stream

api = client.CoreV1Api(client.ApiClient(client.Configuration(host=sys.argv[1])))
socket = stream.portforward(api.connect_get_namespaced_pod_portforward, "web", "default", ports="80").socket(80)
socket.sendall(b"GET / HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\r\n")
socket.settimeout(120)
print(b"".join(iter(lambda: socket.recv(4096), b"")).decode())
"#;
    let Some(mut site) = Site::start(&format!("listen: '{API}'")) else { return };
    let Some(python) = python_client::interpreter() else { return };
    site.run("web", &named_server("web", "web", "", 80));
    let output = Command::new(python).args(["-c", SCRIPT, &format!("http://{API}")]).output().expect("Python starts");
    let response = String::from_utf8_lossy(&output.stdout);
    assert!(response.starts_with("HTTP/1.1 200") && response.trim().ends_with("web"), "{output:?}");
}
