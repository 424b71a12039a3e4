//! HTTP/2 on a TLS listener.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use husk_apiserver::{Credentials, Listener, TokenFile, serve_connections};
use husk_test_support::async_wait::{until, within};
use husk_util::tls::crypto_provider;
use hyper::body::Incoming;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use super::DEFAULT;
use crate::it::server::Server;

const WATCH: &str = "/api/v1/namespaces/default/configmaps?watch=1";

/// A server with a TLS listener that accepts the tokens `ada` and `bob`.
struct Remote {
    server: Server,
    address: SocketAddr,
    connector: TlsConnector,
}

struct Connection(SendRequest<Full<Bytes>>);

impl Remote {
    async fn start() -> Self {
        let server = Server::start().await;
        let new = rcgen::generate_simple_self_signed(["husk".to_owned()]).expect("a certificate");
        let pem = |label: &str, der: &[u8]| {
            let encoded = base64::Engine::encode(&base64::prelude::BASE64_STANDARD, der);
            format!("-----BEGIN {label}-----\n{encoded}\n-----END {label}-----\n")
        };
        for (file, text) in [
            (Credentials::CERTIFICATE, pem("CERTIFICATE", new.cert.der())),
            (Credentials::KEY, pem("PRIVATE KEY", &new.signing_key.serialize_der())),
            (
                Credentials::TOKENS,
                ["ada", "bob"].map(|user| format!("{} {user}\n", Credentials::digest(user))).concat(),
            ),
        ] {
            std::fs::write(server.dir.path().join(file), text).expect("written");
        }
        let listener = Listener::tls(([127, 0, 0, 1], 0).into(), server.dir.path()).await.expect("a listener");
        let address = listener.address().expect("an address");
        tokio::spawn(serve_connections(server.api.clone(), vec![listener]));

        let mut roots = RootCertStore::empty();
        roots.add(new.cert.der().clone()).expect("a root");
        let config = ClientConfig::builder_with_provider(Arc::new(crypto_provider()));
        let config = config.with_safe_default_protocol_versions().expect("versions");
        let mut config = config.with_root_certificates(roots).with_no_client_auth();
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Self { server, address, connector: Arc::new(config).into() }
    }

    async fn connect(&self) -> Connection {
        let socket = TcpStream::connect(self.address).await.expect("a connection");
        socket.set_nodelay(true).expect("an option");
        let stream = self.connector.connect("husk".try_into().expect("a name"), socket).await.expect("TLS");
        let (sender, driver) = handshake(TokioExecutor::new(), TokioIo::new(stream)).await.expect("HTTP/2");
        tokio::spawn(driver);
        Connection(sender)
    }
}

impl Connection {
    /// Sends a GET, or a POST if there is a body.
    async fn send(&mut self, token: &str, path: &str, body: Option<Value>) -> Response<Incoming> {
        let request = Request::builder().method(if body.is_some() { "POST" } else { "GET" });
        let request = request.uri(format!("https://husk{path}")).header("authorization", format!("Bearer {token}"));
        let body = Full::from(body.map(|body| body.to_string()).unwrap_or_default());
        within("a response", self.0.send_request(request.body(body).expect("a request"))).await.expect("a response")
    }
}

#[tokio::test]
async fn watches_are_limited_and_leave_room_for_requests() {
    let remote = Remote::start().await;
    let mut connections = Vec::new();
    let mut watches = Vec::new();
    for _ in 0..4 {
        let mut connection = remote.connect().await;
        for _ in 0..64 {
            watches.push(connection.send("ada", WATCH, None).await);
        }
        connections.push(connection);
    }
    assert!(watches.iter().all(|watch| watch.status() == 200));

    let connection = &mut connections[0];
    let refused = connection.send("ada", WATCH, None).await;
    assert_eq!((refused.status().as_u16(), refused.headers()["retry-after"].as_bytes()), (429, &b"1"[..]));
    assert_eq!(connection.send("ada", &format!("{DEFAULT}/configmaps"), None).await.status(), 200);

    // This object is larger than the flow-control window.
    let large = json!({"metadata": {"name": "large"}, "data": {"text": "x".repeat(600_000)}});
    let created = connection
        .send(
            "ada",
            &format!("{DEFAULT}/secrets?dryRun=All"),
            Some(json!({"metadata": large["metadata"], "stringData": large["data"]})),
        )
        .await;
    assert_eq!(created.status(), 201);
    assert!(created.collect().await.expect("a body").to_bytes().len() > 600_000);

    watches.pop();
    until("a watch is accepted", async || (connection.send("ada", WATCH, None).await.status() == 200).then_some(()))
        .await;
    remote.server.shut_down().await;
}

#[tokio::test]
async fn revocation_ends_only_the_streams_of_its_token() {
    let remote = Remote::start().await;
    let mut connection = remote.connect().await;
    let mut of_ada = connection.send("ada", WATCH, None).await;
    let mut of_bob = connection.send("bob", WATCH, None).await;
    TokenFile::new(&remote.server.dir.path().join(Credentials::TOKENS)).revoke("ada").expect("revoked");

    // The token of a stream is checked when data arrives, at most once per second.
    until("the watch fails", async || {
        let map = json!({"metadata": {"generateName": "m"}});
        assert_eq!(connection.send("bob", &format!("{DEFAULT}/configmaps"), Some(map)).await.status(), 201);
        of_bob.frame().await.expect("an event").expect("no error");
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        of_ada.frame().await.expect("no clean end").err()
    })
    .await;

    assert_eq!(connection.send("ada", "/version", None).await.status(), 401);
    drop(of_bob);
    until("the server closes the connection", async || connection.0.is_closed().then_some(())).await;
    remote.server.shut_down().await;
}
