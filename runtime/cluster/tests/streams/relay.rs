//! Tunnels through a relay.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty};
use husk_cluster::{Client, Credentials, Identity, Relay, RelayConfig};
use husk_control_plane::Link;
use husk_util::USER_AGENT;
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;

use crate::streams::caller::{Caller, get};
use crate::streams::device::{Device, relay_config, start_relay};
use crate::streams::endpoints::{assert_echo, log};
use crate::streams::pki::Authority;
use crate::streams::reviews::Cluster;
use crate::streams::{skip, until, within};

struct Fleet {
    cluster: Cluster,
    config: RelayConfig,
    address: SocketAddr,
    relay: JoinSet<()>,
    _dir: TempDir,
}

impl Fleet {
    async fn start() -> Self {
        let (cluster, dir) = (Cluster::start().await, tempfile::tempdir().expect("a directory"));
        let mut config =
            relay_config(dir.path(), &cluster.authority.issue("relay", "servers"), &cluster.authority.pem());
        let (address, relay) = start_relay(&config).await;
        config.listen = address;
        Self { cluster, config, address, relay, _dir: dir }
    }

    /// Restarts the relay with the current settings and files.
    async fn restart(&mut self) {
        self.relay.shutdown().await;
        self.relay = start_relay(&self.config).await.1;
    }

    /// Starts a device that runs the pod `web`.
    async fn device(&self, name: &str, relay: SocketAddr) -> Device {
        let device = Device::behind(relay, name, self.cluster.client(self.cluster.authority.node(name))).await;
        device.run(device.pod("web")).await;
        device
    }

    /// Requests a tunnel without a device, and returns the connection and the response.
    async fn request(&self, identity: Option<Identity>) -> (SendRequest<Empty<Bytes>>, Response<Incoming>) {
        let client = self.cluster.client(self.cluster.admin());
        let mut credentials = Arc::unwrap_or_clone(client.credentials().borrow().clone().expect("credentials"));
        credentials.identity = identity;
        let tls = TlsConnector::from(Arc::new(credentials.tls_config().expect("a configuration")));
        let stream = TcpStream::connect(self.address).await.expect("a connection");
        let stream = tls.connect(self.address.ip().into(), stream).await.expect("a handshake");
        let (mut sender, connection) =
            http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.expect("HTTP/2");
        tokio::spawn(connection);
        let request = Request::get("https://relay/v1/tunnel").body(Empty::<Bytes>::new()).expect("a request");
        let response = within("a response", sender.send_request(request)).await.expect("a response");
        (sender, response)
    }

    async fn refusal(&self, identity: Option<Identity>) -> (u16, String) {
        let (_connection, response) = self.request(identity).await;
        let (head, body) = response.into_parts();
        assert_ne!(head.status, 200);
        let body = body.collect().await.expect("a body").to_bytes();
        (head.status.as_u16(), String::from_utf8_lossy(&body).into_owned())
    }
}

fn port_of(response: &Response<Incoming>) -> u16 {
    response.headers()["husk-port"].to_str().expect("text").parse().expect("a port")
}

#[tokio::test]
async fn each_port_reaches_its_own_device() {
    let fleet = Fleet::start().await;
    let devices = [fleet.device("n1", fleet.address).await, fleet.device("n2", fleet.address).await];
    for device in &devices {
        let endpoint = device.endpoint().await;
        assert_eq!(endpoint.relay_address, Some(fleet.config.advertise_address));
        assert_eq!(log(endpoint.port, &fleet.cluster.admin()).await, format!("on {}\n", device.name));
        // TLS ends at the device, which authenticates the caller itself.
        let mut anonymous = Caller::connect(endpoint.port, None).await;
        let info = husk_cluster::CertificateInfo::parse(&anonymous.certificate).expect("a certificate");
        assert_eq!(info.names, [device.name.as_str()]);
        assert_eq!(anonymous.text("GET", "/pods", &[]).await.0, 401);
    }
}

#[tokio::test]
async fn stalled_session_blocks_no_other() {
    let fleet = Fleet::start().await;
    let device = fleet.device("n1", fleet.address).await;
    let (port, admin) = (device.port().await, fleet.cluster.admin());
    let caller = Caller::connect(port, Some(&admin)).await;
    let _unread = caller.websocket("/exec/default/web/main?command=yes&output=1", "v5.channel.k8s.io").await;
    let input: Vec<u8> = (0..8_000_000_u32).map(|index| (index % 251) as u8).collect();
    assert_echo(port, &admin, &input).await;
}

#[tokio::test]
async fn closed_connections_free_their_places() {
    let fleet = Fleet::start().await;
    let device = fleet.device("n1", fleet.address).await;
    let (port, admin) = (device.port().await, fleet.cluster.admin());
    for _ in 0..300 {
        assert_eq!(get(port, &admin, "/healthz").await.0, 200);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusals_reach_the_caller() {
    let fleet = Fleet::start().await;
    let device = fleet.device("n1", fleet.address).await;
    let (port, stranger) = (device.port().await, fleet.cluster.authority.issue("stranger", "others"));
    for _ in 0..50 {
        assert_eq!(Caller::connect(port, None).await.text("GET", "/pods", &[]).await.0, 401);
        assert_eq!(get(port, &stranger, "/pods").await.0, 403);
    }
}

#[tokio::test]
async fn device_returns_to_its_port_after_relay_restart() {
    let mut fleet = Fleet::start().await;
    let device = fleet.device("n1", fleet.address).await;
    let port = device.port().await;
    // The stored port takes precedence over the range.
    fleet.config.ports = port + 1..=port + 100;
    fleet.restart().await;
    assert_eq!(log(port, &fleet.cluster.admin()).await, "on n1\n");
    assert_eq!(device.port().await, port);
}

#[tokio::test]
async fn offline_node_keeps_its_port() {
    let mut fleet = Fleet::start().await;
    let port = port_of(&fleet.request(Some(fleet.cluster.authority.node("n1"))).await.1);
    fleet.config.ports = port..=port;
    fleet.restart().await;
    let (code, message) = fleet.refusal(Some(fleet.cluster.authority.node("n2"))).await;
    assert!(code == 503 && message.contains("widen its --ports"), "{message}");
    assert_eq!(port_of(&fleet.request(Some(fleet.cluster.authority.node("n1"))).await.1), port);
}

#[tokio::test]
async fn only_nodes_get_a_tunnel() {
    let fleet = Fleet::start().await;
    let authority = &fleet.cluster.authority;
    for (identity, code, message) in [
        (None, 401, "no certificate"),
        (Some(Authority::new().node("n1")), 401, "--client-ca-file"),
        (Some(authority.issue_until("system:node:n1", "system:nodes", 2001)), 401, "expired"),
        (Some(authority.issue("system:node:n1", "operators")), 403, "is not a node"),
        (Some(authority.issue("admin", "system:nodes")), 403, "is not a node"),
        (Some(authority.node("two words")), 403, "is not a node"),
    ] {
        let refusal = fleet.refusal(identity).await;
        assert!(refusal.0 == code && refusal.1.contains(message), "{refusal:?}");
    }
    assert!(!fleet.config.data_dir.join("ports").exists());
}

#[tokio::test]
async fn connection_ids_are_private_to_a_tunnel() {
    let fleet = Fleet::start().await;
    let (mut first, mut tunnel) = fleet.request(Some(fleet.cluster.authority.node("n1"))).await;
    let (mut second, _tunnel) = fleet.request(Some(fleet.cluster.authority.node("n2"))).await;
    let _caller = TcpStream::connect(("127.0.0.1", port_of(&tunnel))).await.expect("a connection");
    let notice = within("a notice", tunnel.frame()).await.expect("a frame").expect("a frame");
    assert_eq!(notice.into_data().expect("data"), "1 127.0.0.1\n");
    let connect = || Request::connect("relay:443").header("husk-connection", 1).body(Empty::new()).expect("a request");
    assert_eq!(second.send_request(connect()).await.expect("a response").status(), 404);
    assert_eq!(first.send_request(connect()).await.expect("a response").status(), 200);
}

#[tokio::test]
async fn unaccepted_connections_are_limited_and_time_out() {
    let fleet = Fleet::start().await;
    let (_connection, tunnel) = fleet.request(Some(fleet.cluster.authority.node("n1"))).await;
    let mut callers = Vec::new();
    for _ in 0..257 {
        callers.push(TcpStream::connect(("127.0.0.1", port_of(&tunnel))).await.expect("a connection"));
    }
    assert!(within("the last is closed", callers[256].read_u8()).await.is_err());
    assert!(callers[0].try_read(&mut [0]).is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock));
    skip(31).await;
    assert!(within("the first is closed", callers[0].read_u8()).await.is_err());
}

#[tokio::test]
async fn silent_tunnel_is_replaced() {
    let fleet = Fleet::start().await;
    let link = Link::to(fleet.address.port());
    let device = fleet.device("n1", ([127, 0, 0, 1], link.port()).into()).await;
    let port = device.port().await;
    link.silence();
    link.restore();
    let reconnected = async || {
        skip(5).await;
        (link.connections() > 1).then_some(())
    };
    until("the device reconnects", reconnected).await;
    assert_eq!(log(port, &fleet.cluster.admin()).await, "on n1\n");
}

#[tokio::test]
async fn tunnel_uses_the_proxy() {
    let (fleet, proxy) = (Fleet::start().await, TcpListener::bind("127.0.0.1:0").await.expect("a port"));
    let credentials = fleet.cluster.client(fleet.cluster.authority.node("n1")).credentials().borrow().clone();
    let mut kubeconfig: Value = serde_json::from_str(&credentials.expect("credentials").to_kubeconfig()).expect("JSON");
    kubeconfig["clusters"][0]["cluster"]["proxy-url"] = format!("http://{}", proxy.local_addr().expect("bound")).into();
    let file = fleet.config.data_dir.join("kubeconfig");
    std::fs::write(&file, kubeconfig.to_string()).expect("a file");
    let device =
        Device::behind(fleet.address, "n1", Client::new(Credentials::read(&file).expect("a kubeconfig"))).await;

    let (mut socket, _) = within("a connection", proxy.accept()).await.expect("a connection");
    let expected = format!("CONNECT {0} HTTP/1.1\r\nHost: {0}\r\nUser-Agent: {USER_AGENT}\r\n\r\n", fleet.address);
    let mut request = vec![0; expected.len()];
    within("a request", socket.read_exact(&mut request)).await.expect("a request");
    assert_eq!(request, expected.as_bytes());
    socket.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.expect("a connection");
    let mut upstream = TcpStream::connect(fleet.address).await.expect("a connection");
    tokio::spawn(async move { tokio::io::copy_bidirectional(&mut socket, &mut upstream).await });
    assert_eq!(Caller::connect(device.port().await, None).await.text("GET", "/pods", &[]).await.0, 401);
}

#[tokio::test]
async fn device_rejects_an_untrusted_relay() {
    let fleet = Fleet::start().await;
    let authority = &fleet.cluster.authority;
    for identity in [Authority::new().issue("relay", "servers"), authority.node("n2")] {
        let dir = tempfile::tempdir().expect("a directory");
        let (address, _relay) = start_relay(&relay_config(dir.path(), &identity, &authority.pem())).await;
        let link = Link::to(address.port());
        let _device = fleet.device("n1", ([127, 0, 0, 1], link.port()).into()).await;
        until("the device retries", async || (link.connections() > 1).then_some(())).await;
        assert!(!dir.path().join("ports").exists());
    }
}

#[tokio::test]
async fn bad_settings_name_their_remedy() {
    let fleet = Fleet::start().await;
    let error = |change: &dyn Fn(&mut RelayConfig)| {
        let mut config = fleet.config.clone();
        change(&mut config);
        Relay::bind(config).err().expect("an error").to_string()
    };
    let dir = tempfile::tempdir().expect("a directory");
    assert!(error(&|_| {}).contains("another relay uses this directory"));
    assert!(error(&|config| config.data_dir = dir.path().into()).contains("set another --listen"));
    assert!(error(&|config| config.ports = 0..=9).starts_with("--ports"));
    assert!(error(&|config| config.advertise_address = [0; 4].into()).starts_with("--advertise-address"));
    assert!(error(&|config| config.client_ca_file = dir.path().join("none")).contains("none"));
    for table in ["20000 a\nb\n", "20000 a\n20000 b\n", "20000 a\n20001 a\n", "\n0 a"] {
        std::fs::write(dir.path().join("ports"), table).expect("a file");
        assert!(error(&|config| config.data_dir = dir.path().into()).contains("ports:2: "), "{table:?}");
    }
}
