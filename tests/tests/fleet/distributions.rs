//! The tokens of k0s, k3s and RKE2, credential plugins, and proxies, against a real API server.
//!
//! The supervisor of k3s is a mock that follows `pkg/server/handlers` of its source.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::{Arc, Mutex};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use husk_control_plane::{Authority, ControlPlane, Link, Options, Proxy, wait_for};
use husk_test_support::hosts::CLUSTER;
use husk_test_support::ports;
use husk_test_support::world::{World, is_ready};
use husk_util::tls::crypto_provider;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::fleet::harness::Fleet;

const NODE: &str = "edge-7";
const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";

fn world(flags: &[&str]) -> World {
    World::without_agent(&[&["--port", &ports::reserve().to_string(), "--node-ip", CLUSTER], flags].concat())
}

/// Runs `husk join`, and returns its error if it fails.
fn join(world: &World, arguments: &[&str]) -> Result<(), String> {
    let output =
        world.husk(&[&["join"], arguments].concat()).arg("--data-dir").arg(&world.data).output().expect("husk starts");
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

fn wait_for_node(fleet: &Fleet) {
    wait_for("the Node", || fleet.node(NODE).filter(is_ready));
}

#[test]
fn k0s_token_joins() {
    let Some(fleet) = Fleet::start(Options::default()) else { return };
    let token = |kubeconfig: &[u8]| {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
        encoder.write_all(kubeconfig).expect("written");
        BASE64_STANDARD.encode(encoder.finish().expect("compressed"))
    };
    let worker = token(&fs::read(fleet.plane.bootstrap_kubeconfig()).expect("a kubeconfig"));
    let mut world = world(&[]);
    world.start();

    assert!(join(&world, &[&worker[..200]]).is_err_and(|error| error.contains("incomplete")));
    assert!(
        join(&world, &[&token(b"users: [{name: controller-bootstrap}]")])
            .is_err_and(|error| error.contains("--role worker"))
    );

    let file = world.path("token");
    fs::write(&file, format!("{}\r\n{}\r\n", &worker[..76], &worker[76..])).expect("written");
    join(&world, &["--file", &file.display().to_string()]).expect("joined");
    wait_for_node(&fleet);
}

/// Serves the supervisor's paths of `program`, and returns its port. The cluster's own signer issues the certificates.
fn start_supervisor(fleet: Arc<Fleet>, program: &'static str, api_port: u16) -> u16 {
    let issued = fleet.plane.issue("supervisor", &[]);
    let chain = vec![CertificateDer::from_pem_slice(issued.certificate.as_bytes()).expect("a certificate")];
    let key = PrivateKeyDer::from_pem_slice(issued.key.as_bytes()).expect("a key");
    let config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()));
    let config = config.with_safe_default_protocol_versions().expect("versions").with_no_client_auth();
    let config = Arc::new(config.with_single_cert(chain, key).expect("the key matches"));

    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let passwords = Mutex::new(BTreeMap::new());
    let fleet = Arc::downgrade(&fleet);
    let serve = move |tcp| -> Option<()> {
        let mut stream = BufReader::new(StreamOwned::new(ServerConnection::new(config.clone()).ok()?, tcp));
        let head: Vec<String> =
            stream.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let header =
            |name: &str| head.iter().find_map(|line| line.strip_prefix(&format!("{name}: "))).map(str::to_owned);
        let mut body = vec![0; header("content-length").and_then(|length| length.parse().ok()).unwrap_or(0)];
        stream.read_exact(&mut body).ok()?;

        let plane = &fleet.upgrade()?.plane;
        let password = header(&format!("{program}-node-password"));
        let is_agent = header("authorization") == Some(format!("Basic {}", BASE64_STANDARD.encode("node:s3cret=")));
        let is_same_device = || {
            let mut passwords = passwords.lock().expect("no panic");
            password.is_some()
                && *passwords.entry(header(&format!("{program}-node-name"))).or_insert(password.clone()) == password
        };
        let (status, text) = match head.first()?.split(' ').nth(1)?.strip_prefix(&format!("/v1-{program}/")) {
            None if head[0].contains("/cacerts") => (200, plane.authority().own().certificate),
            Some("config") if is_agent => (200, json!({"HTTPSPort": api_port, "SupervisorPort": port}).to_string()),
            // The real one knows the node by its certificate here.
            Some("apiservers") => (200, json!([format!("127.0.0.1:{}", plane.port())]).to_string()),
            Some("serving-kubelet.crt") if is_same_device() => {
                (200, sign(plane, "kubelet-serving", "server auth", &body))
            }
            Some("client-kubelet.crt") if is_agent && is_same_device() => {
                (200, sign(plane, "kube-apiserver-client-kubelet", "client auth", &body))
            }
            Some("client-kubelet.crt") if is_agent => (403, json!({"message": "hash does not match"}).to_string()),
            _ => (401, String::new()),
        };
        write!(stream.get_mut(), "HTTP/1.1 {status} -\r\nContent-Length: {}\r\n\r\n{text}", text.len()).ok()?;
        stream.get_mut().flush().ok()
    };
    std::thread::spawn(move || listener.incoming().flatten().take(1000).for_each(|tcp| serve(tcp).unwrap_or_default()));
    port
}

/// Returns the certificate for a request in DER, followed by the CA.
fn sign(plane: &ControlPlane, signer: &str, usage: &str, request: &[u8]) -> String {
    let pem = format!(
        "-----BEGIN CERTIFICATE REQUEST-----\n{}\n-----END CERTIFICATE REQUEST-----\n",
        BASE64_STANDARD.encode(request)
    );
    let spec = json!({
        "request": BASE64_STANDARD.encode(pem), "signerName": format!("kubernetes.io/{signer}"), "usages": ["digital signature", usage],
    });
    let created = plane.create(REQUESTS, &json!({"metadata": {"generateName": "supervisor-"}, "spec": spec}));
    let name = created["metadata"]["name"].as_str().expect("a name");
    plane.kubectl().args(["certificate", "approve", name]).output().expect("kubectl starts");

    let issued = || {
        plane.get(&format!("{REQUESTS}/{name}"))["status"]["certificate"].as_str().map(|it| BASE64_STANDARD.decode(it))
    };
    String::from_utf8(wait_for("the certificate", issued).expect("Base64")).expect("PEM")
        + &plane.authority().own().certificate
}

#[test]
fn k3s_and_rke2_tokens_join() {
    let Some(fleet) = Fleet::start(Options { verify_kubelets: true, ..Options::default() }) else { return };
    let fleet = Arc::new(fleet);
    let token =
        |authority: &Authority, secret: &str| format!("K10{:x}::{secret}", Sha256::digest(authority.own().certificate));

    for (program, user) in [("k3s", "server"), ("rke2", "node")] {
        let server = format!("https://127.0.0.1:{}", start_supervisor(fleet.clone(), program, fleet.plane.port()));
        let try_token = |world: &World, token: &str| join(world, &[&server, "--token", token]);
        let good = token(fleet.plane.authority(), &format!("{user}:s3cret="));
        let mut device = world(&[]);
        device.start();

        assert!(
            try_token(&device, &token(&Authority::generate(), "node:s3cret="))
                .is_err_and(|it| it.contains("does not match the hash"))
        );
        assert!(
            try_token(&device, &token(fleet.plane.authority(), "node:wrong"))
                .is_err_and(|it| it.contains("rejects the token"))
        );
        assert!(try_token(&device, "s3cret=").is_err_and(|error| error.contains("starts with K10")));
        try_token(&device, &good).expect("joined");
        wait_for_node(&fleet);

        // The API server verifies the node's serving certificate.
        wait_for("the log", || {
            (fleet.plane.request("GET", "/api/v1/nodes/edge-7/proxy/logs/agent", None).0 == 200).then_some(())
        });
        assert_eq!(
            device.data.join("cluster/recovery").exists(),
            user == "node",
            "the token of the servers is not kept"
        );

        let mut replacement = world(&[]);
        replacement.start();
        assert!(try_token(&replacement, &good).is_err_and(|error| error.contains("kubectl delete node edge-7")));
        drop(device);
        fleet.plane.delete("/api/v1/nodes/edge-7");
    }
}

#[test]
fn k3s_node_outlives_the_server_that_it_joined() {
    let Some(fleet) = Fleet::start(Options::default()) else { return };
    let fleet = Arc::new(fleet);
    let first = Link::to(fleet.plane.port());
    let supervisor = Link::to(start_supervisor(fleet.clone(), "k3s", first.port()));
    let token = format!("K10{:x}::node:s3cret=", Sha256::digest(fleet.plane.authority().own().certificate));

    let mut device = world(&[]);
    device.start();
    join(&device, &[&supervisor.server(), "--token", &token]).expect("joined");
    wait_for_node(&fleet);
    wait_for("the list", || device.data.join("cluster/servers").exists().then_some(()));

    device.kill();
    first.cut();
    supervisor.cut();
    fleet.plane.delete("/api/v1/nodes/edge-7");
    device.start();
    wait_for_node(&fleet);
}

#[test]
fn credential_plugin_runs_again_when_its_result_expires() {
    let Some(fleet) = Fleet::start(Options::default()) else { return };
    let plane = &fleet.plane;
    let write = |name: &str, text: &str| fs::write(plane.dir().join(name), text).expect("written");
    write("plugin", "#!/bin/sh\necho \"$KUBERNETES_EXEC_INFO $REGION\" >> \"$1.calls\"\ncat \"$1\"\n");
    fs::set_permissions(plane.dir().join("plugin"), fs::Permissions::from_mode(0o755)).expect("changed");
    let kubeconfig = |name: &str, status: Value| {
        write(
            name,
            &json!({"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": status})
                .to_string(),
        );
        let exec = json!({
            "apiVersion": "client.authentication.k8s.io/v1", "command": "./plugin", "args": [plane.dir().join(name)],
            "env": [{"name": "REGION", "value": "north"}],
        });
        write(&format!("{name}.conf"), &plane.authority().kubeconfig_for(&plane.server(), &json!({"exec": exec})));
        plane.dir().join(format!("{name}.conf")).display().to_string()
    };
    let calls = |name: &str| fs::read_to_string(plane.dir().join(format!("{name}.calls"))).unwrap_or_default();

    let issued = plane.issue("system:node:edge-7", &["system:nodes"]);
    let status = json!({"clientCertificateData": issued.certificate, "clientKeyData": issued.key, "expirationTimestamp": "2000-01-01T00:00:00Z"});
    let node = kubeconfig("node", status);
    let mut world = world(&["--kubeconfig", &node]);
    world.start();
    wait_for_node(&fleet);
    wait_for("a second run", || calls("node").lines().nth(1).map(drop));
    assert!(calls("node").contains(r#""kind":"ExecCredential""#) && calls("node").contains("north"));
    assert!(join(&world, &["--file", &node]).is_err_and(|error| error.contains("may not run a credential plugin")));

    let kubectl = |line: &str| fleet.kubectl().ok(&Vec::from_iter(line.split(' ')));
    kubectl("create clusterrolebinding operator --clusterrole=cluster-admin --serviceaccount=default:default");
    let operator = kubeconfig("operator", json!({"token": kubectl("create token default").trim()}));
    let status = |file: &str| husk_test_support::husk::output(&["fleet", "status", "--kubeconfig", file]);
    assert!(String::from_utf8_lossy(&status(&operator).stdout).contains("edge-7   Ready"));
    assert_eq!(calls("operator").lines().count(), 1);
    assert!(
        String::from_utf8_lossy(&status(&kubeconfig("empty", json!({}))).stderr).contains("printed no ExecCredential")
    );
}

#[test]
fn proxy_of_the_environment_or_the_kubeconfig_takes_a_password() {
    let Some(fleet) = Fleet::start(Options::default()) else { return };
    let Some(proxy) = Proxy::start("127.0.0.1") else { return };
    let server = format!("https://{CLUSTER}:{}", fleet.plane.port());
    let tunnels = || proxy.log().matches("Established connection").count();

    for is_in_file in [true, false] {
        let bootstrap = fleet.plane.bootstrap_kubeconfig_via(&server);
        let mut world = world(&["--bootstrap-kubeconfig", &bootstrap.display().to_string()]);
        if is_in_file {
            let mut file: Value = serde_json::from_slice(&fs::read(&bootstrap).expect("a kubeconfig")).expect("JSON");
            file["clusters"][0]["cluster"]["proxy-url"] = proxy.url().into();
            fs::write(&bootstrap, file.to_string()).expect("written");
        } else {
            world.environment.push(("HTTPS_PROXY", proxy.url().into()));
        }

        let before = tunnels();
        world.start();
        wait_for_node(&fleet);
        assert!(tunnels() >= before + 2 && !world.log().contains(Proxy::PASSWORD), "{}", proxy.log());
        drop(world);
        fleet.plane.delete("/api/v1/nodes/edge-7");
    }
}
