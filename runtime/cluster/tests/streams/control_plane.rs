//! `kubectl` through an unmodified API server and a relay.

use std::process::Stdio;

use husk_cluster::{Client, Credentials, Identity};
use husk_control_plane::{ControlPlane, Options};
use husk_kubectl::CommandOutput;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Child;

use crate::streams::caller::{Caller, get};
use crate::streams::device::{Device, relay_config, start_relay};
use crate::streams::{until, within};

/// `kubectl` with one of its two transports.
#[derive(Clone, Copy)]
struct Kubectl<'a> {
    plane: &'a ControlPlane,
    has_websockets: bool,
}

impl Kubectl<'_> {
    fn start(self, arguments: &[&str]) -> Child {
        let mut command = tokio::process::Command::from(self.plane.kubectl());
        for name in ["KUBECTL_REMOTE_COMMAND_WEBSOCKETS", "KUBECTL_PORT_FORWARD_WEBSOCKETS"] {
            command.env(name, self.has_websockets.to_string());
        }
        command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.kill_on_drop(true).spawn().expect("kubectl starts")
    }

    async fn run(self, arguments: &[&str]) -> CommandOutput {
        within("kubectl exits", self.start(arguments).wait_with_output()).await.expect("kubectl runs").into()
    }
}

/// Registers the Node of a device, and creates a pod with the same name in the cluster and on the device.
async fn register(plane: &ControlPlane, device: &Device) {
    let (name, endpoint) = (&device.name, device.endpoint().await);
    let status = json!({
        "addresses": [{"type": "InternalIP", "address": endpoint.relay_address.expect("a relay").to_string()}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": endpoint.port}},
    });
    plane.create("/api/v1/nodes", &json!({"metadata": {"name": name}, "status": status}));
    let mut pod = device.pod(name);
    // The pod prints a line for as long as it runs, so that `attach` receives one.
    pod["spec"]["containers"][0]["command"][2] = format!("while echo on {name}; do sleep 1; done").into();
    pod["spec"]["tolerations"] = json!([{"operator": "Exists"}]);
    device.run(pod.clone()).await;
    plane.create("/api/v1/namespaces/default/pods", &pod);
    plane.patch(&format!("/api/v1/namespaces/default/pods/{name}/status"), &json!({"status": {"phase": "Running"}}));
}

async fn approve_serving_certificates(kubectl: Kubectl<'_>, count: usize) {
    let issued = async || {
        let list = kubectl.plane.get("/apis/certificates.k8s.io/v1/certificatesigningrequests");
        let requests = list["items"].as_array()?;
        for request in requests.iter().filter(|request| request["status"]["conditions"].is_null()) {
            kubectl.run(&["certificate", "approve", request["metadata"]["name"].as_str()?]).await.ok();
        }
        (requests.iter().filter(|request| request["status"]["certificate"].is_string()).count() == count).then_some(())
    };
    until("the serving certificates are issued", issued).await;
}

async fn exec_and_attach(kubectl: Kubectl<'_>) {
    let output = kubectl.run(&["exec", "n1", "--", "sh", "-c", "echo out; echo bad >&2; exit 3"]).await;
    assert!(output.code == 3 && output.out == "out\n" && output.err.starts_with("bad\n"), "{output:?}");
    let error = kubectl.run(&["exec", "n1", "--", "no-such-program"]).await.failed();
    assert!(error.contains("No such file"), "{error}");
    let mut attach = kubectl.start(&["attach", "n2"]);
    let mut lines = BufReader::new(attach.stdout.take().expect("a pipe")).lines();
    assert_eq!(within("a line", lines.next_line()).await.expect("a pipe").as_deref(), Some("on n2"));
}

async fn copy(kubectl: Kubectl<'_>) {
    let dir = tempfile::tempdir().expect("a directory");
    let [original, remote, returned] = ["a", "b", "c"].map(|name| dir.path().join(name).display().to_string());
    let content: Vec<u8> = (0..3_000_000_u32).map(|index| (index % 251) as u8).collect();
    std::fs::write(&original, &content).expect("a file");
    kubectl.run(&["cp", &original, &format!("n1:{remote}")]).await.ok();
    kubectl.run(&["cp", &format!("n1:{remote}"), &returned]).await.ok();
    assert!(std::fs::read(returned).expect("a file") == content);
}

async fn port_forward(kubectl: Kubectl<'_>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let ports = format!(":{}", listener.local_addr().expect("an address").port());
    let mut forward = kubectl.start(&["port-forward", "--address=127.0.0.1", "n1", &ports]);
    let mut lines = BufReader::new(forward.stdout.take().expect("a pipe")).lines();
    let line = within("the local port", lines.next_line()).await.expect("a pipe").expect("a line");
    let mut client = TcpStream::connect(line.split(' ').nth(2).expect("an address")).await.expect("a connection");
    let (mut server, _) = within("a connection", listener.accept()).await.expect("a connection");
    client.write_u8(1).await.expect("a connection");
    server.write_u8(2).await.expect("a connection");
    assert_eq!(within("a byte", server.read_u8()).await.expect("a byte"), 1);
    assert_eq!(within("a byte", client.read_u8()).await.expect("a byte"), 2);
}

/// Checks that the cluster's RBAC rules decide about callers other than the API server.
async fn direct_callers(kubectl: Kubectl<'_>, port: u16, other_node: &Identity) {
    assert_eq!(get(port, other_node, "/pods").await.0, 403);
    for command in [
        "create serviceaccount scraper",
        "create clusterrole scraper --verb=get --resource=nodes/metrics",
        "create clusterrolebinding scraper --clusterrole=scraper --serviceaccount=default:scraper",
    ] {
        kubectl.run(&command.split(' ').collect::<Vec<_>>()).await.ok();
    }
    let token = kubectl.run(&["create", "token", "scraper"]).await.ok();
    for (token, path, code) in
        [(token.trim(), "/metrics/resource", 200), (token.trim(), "/pods", 403), ("x", "/pods", 401)]
    {
        let header = format!("Bearer {token}");
        assert_eq!(Caller::connect(port, None).await.text("GET", path, &[("authorization", &header)]).await.0, code);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kubectl_reaches_devices_that_share_a_private_address() {
    let options = Options { verify_kubelets: true, scheduler: false, ..Options::default() };
    let Some(plane) = ControlPlane::try_start(options) else { return };
    let identity = |name: &str, groups: &[&str]| {
        let issued = plane.issue(name, groups);
        Identity::from_pem(issued.certificate.as_bytes(), issued.key.as_bytes()).expect("an identity")
    };
    let (dir, authority) = (tempfile::tempdir().expect("a directory"), std::fs::read_to_string(plane.ca_file()));
    let (relay, _task) =
        start_relay(&relay_config(dir.path(), &identity("relay", &[]), &authority.expect("a file"))).await;
    let mut devices = Vec::new();
    for name in ["n1", "n2"] {
        let client = Client::new(Credentials::read(&plane.node_kubeconfig(name)).expect("a kubeconfig"));
        let device = Device::start(name, client, None, |config| {
            config.relay = Some(relay.to_string());
            config.node_ip = vec![[192, 168, 1, 10].into()];
            config.server_tls_bootstrap = true;
        });
        let device = device.await;
        register(&plane, &device).await;
        devices.push(device);
    }
    let kubectl = Kubectl { plane: &plane, has_websockets: true };
    assert!(kubectl.run(&["logs", "n1"]).await.failed().contains("x509"));
    approve_serving_certificates(kubectl, devices.len()).await;
    for name in ["n1", "n2"] {
        let logs = async || Some(kubectl.run(&["logs", name, "--tail=1"]).await).filter(|output| output.code == 0);
        assert_eq!(until("the node has its certificate", logs).await.out, format!("on {name}\n"));
    }
    let error = kubectl.run(&["logs", "n1", "--previous"]).await.failed();
    assert!(error.contains("(BadRequest): previous terminated container \"main\" in pod \"n1\" not found"), "{error}");
    for has_websockets in [true, false] {
        let kubectl = Kubectl { has_websockets, ..kubectl };
        exec_and_attach(kubectl).await;
        copy(kubectl).await;
        port_forward(kubectl).await;
    }
    direct_callers(kubectl, devices[0].port().await, &identity("system:node:n2", &["system:nodes"])).await;
}
