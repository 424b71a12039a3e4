//! Pods that declare TLS, and their servers.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;

use husk_prerequisites::MOSQUITTO;
use husk_util::tls::crypto_provider;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{
    RootCertStore, ServerConfig, ServerConnection, StreamOwned, SupportedProtocolVersion, version,
};

use crate::peers::{self, Process, program};
use crate::pki::{Pki, secret};
use crate::site::{Site, pod, service};

/// Address of the server `broker`.
pub const SERVER: &str = "192.0.2.7:8883";
/// Value of `husk.dev/tls` that enables TLS for connections to [`SERVER`].
pub const DECLARATION: &str = "[{host: broker, port: 8883, volume: tls}]";
/// Volume source with the client's credentials.
pub const SECRET: &str = "secret: {secretName: tls}";
/// Fields of a container that only sleeps.
pub const IDLE: &str = "image: busybox, command: [sleep, '100000']";
/// Script that sends a line to [`SERVER`] and prints the response.
pub const HELLO: &str = "echo hello | nc broker 8883";

/// The server's end of a TLS connection.
pub type Stream = StreamOwned<ServerConnection, TcpStream>;

/// Starts an agent with the Secret `tls` and the name `broker`. Returns `None` in the process that is not isolated.
pub fn start() -> Option<(Site, Pki)> {
    let site = Site::start("")?;
    let pki = Pki::new(&site.path("pki"));
    site.apply(&secret("tls", &pki.files()));
    set_address(&site, "broker", "192.0.2.7");
    Some((site, pki))
}

/// Makes a name resolve to an address in pods.
pub fn set_address(site: &Site, name: &str, address: &str) {
    site.apply(&service(name, &format!("type: ExternalName, externalName: {address}")));
}

/// Returns a pod with the annotation, the source of its volume `tls` and the fields of its container.
pub fn tls_pod(name: &str, declaration: &str, source: &str, container: &str) -> String {
    let metadata = format!("{name}, annotations: {{husk.dev/tls: {declaration:?}}}");
    pod(&metadata, name, &format!("volumes: [{{name: tls, {source}}}]"), container)
}

/// Starts the idle pod `client`.
pub fn start_client(site: &mut Site, declaration: &str) {
    site.run("client", &tls_pod("client", declaration, SECRET, IDLE));
}

/// Starts a broker at [`SERVER`], or reports the test as skipped.
pub fn mosquitto(site: &mut Site, pki: &Pki) -> Option<Process> {
    let config = site.path("mosquitto.conf");
    fs::write(&config, format!("user root\nallow_anonymous true\nlog_dest none\n{}", pki.listener("192.0.2.7")))
        .expect("written");

    let broker = Process(program(MOSQUITTO, "mosquitto")?.arg("-c").arg(config).spawn().expect("starts"));
    site.until("the broker listens", |_| TcpStream::connect(SERVER).ok());
    Some(broker)
}

/// Starts a TLS 1.3 server that requires the client's certificate.
pub fn serve(pki: &Pki, address: &str, handle: impl Fn(Stream) + Send + Sync + 'static) {
    serve_version(pki, address, &version::TLS13, handle);
}

/// Like [`serve`], with another version of TLS.
pub fn serve_version(
    pki: &Pki,
    address: &str,
    version: &'static SupportedProtocolVersion,
    handle: impl Fn(Stream) + Send + Sync + 'static,
) {
    let provider = Arc::new(crypto_provider());
    let mut roots = RootCertStore::empty();
    roots.add(pki.client.ca.clone().into()).expect("a CA");
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone()).build().expect("valid");

    let key = PrivateKeyDer::try_from(pki.server.key.clone()).expect("a key");
    let builder = ServerConfig::builder_with_provider(provider).with_protocol_versions(&[version]).expect("supported");
    let config =
        builder.with_client_cert_verifier(verifier).with_single_cert(vec![pki.server.server.clone().into()], key);
    let config = Arc::new(config.expect("the key matches"));

    peers::serve(address, move |stream| {
        handle(StreamOwned::new(ServerConnection::new(config.clone()).expect("valid"), stream))
    });
}

/// Returns the input once it has ended with `close_notify`.
pub fn echo(mut stream: Stream) {
    let mut data = Vec::new();
    if stream.read_to_end(&mut data).is_ok() && stream.write_all(&data).is_ok() {
        stream.conn.send_close_notify();
        let _ = stream.flush();
    }
}
