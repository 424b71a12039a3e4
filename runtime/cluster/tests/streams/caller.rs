//! An HTTPS client of the kubelet API. Like an API server by default, it does not verify the node's certificate.

use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty};
use husk_cluster::Identity;
use husk_util::tls::crypto_provider;
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};

use crate::streams::within;

/// One connection.
pub(crate) struct Caller {
    sender: SendRequest<Empty<Bytes>>,
    /// The certificate that the server has presented.
    pub(crate) certificate: CertificateDer<'static>,
}

impl Caller {
    pub(crate) async fn connect(port: u16, identity: Option<&Identity>) -> Self {
        Self::try_connect(port, identity.map(Identity::certified_key)).await.expect("a connection")
    }

    pub(crate) async fn try_connect(port: u16, key: Option<Arc<CertifiedKey>>) -> Option<Self> {
        let config = ClientConfig::builder_with_provider(Arc::new(crypto_provider()));
        let config = config.with_safe_default_protocol_versions().expect("versions");
        let config = config.dangerous().with_custom_certificate_verifier(Arc::new(AnyServer));
        let config = match key {
            Some(key) => config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
            None => config.with_no_client_auth(),
        };
        let stream = TcpStream::connect(("127.0.0.1", port)).await.ok()?;
        let handshake = TlsConnector::from(Arc::new(config)).connect("node".try_into().expect("a name"), stream);
        let stream = within("the TLS handshake", handshake).await.ok()?;
        let certificate = stream.get_ref().1.peer_certificates()?[0].clone();
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.ok()?;
        tokio::spawn(connection.with_upgrades());
        Some(Self { sender, certificate })
    }

    pub(crate) async fn send(
        &mut self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
    ) -> hyper::Result<Response<Incoming>> {
        let request = Request::builder().method(method).uri(path).header("host", "node");
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        self.sender.ready().await?;
        within("a response", self.sender.send_request(request.body(Empty::new()).expect("a request"))).await
    }

    /// Returns the status code and the body of the response.
    pub(crate) async fn text(&mut self, method: &str, path: &str, headers: &[(&str, &str)]) -> (u16, String) {
        let (head, body) = self.send(method, path, headers).await.expect("a response").into_parts();
        let body = within("the body", body.collect()).await.expect("a body").to_bytes();
        (head.status.as_u16(), String::from_utf8_lossy(&body).into_owned())
    }

    /// Upgrades the connection to WebSocket.
    pub(crate) async fn websocket(mut self, path: &str, protocol: &str) -> TokioIo<hyper::upgrade::Upgraded> {
        let headers = [
            ("connection", "Upgrade"),
            ("upgrade", "websocket"),
            ("sec-websocket-version", "13"),
            ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
            ("sec-websocket-protocol", protocol),
        ];
        let response = self.send("GET", path, &headers).await.expect("a response");
        assert_eq!(response.status(), 101);
        TokioIo::new(hyper::upgrade::on(response).await.expect("an upgrade"))
    }
}

/// Sends a `GET` request on a new connection.
pub(crate) async fn get(port: u16, identity: &Identity, path: &str) -> (u16, String) {
    Caller::connect(port, Some(identity)).await.text("GET", path, &[]).await
}

#[derive(Debug)]
struct AnyServer;

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        crypto_provider().signature_verification_algorithms.supported_schemes()
    }
}
