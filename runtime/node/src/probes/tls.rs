//! TLS for probes and hooks. As upstream, certificates are not verified, because the node connects to its own pod by
//! address.

use std::sync::Arc;

use husk_util::tls::{Servers, client_config};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{Error, InvalidMessage};

use super::dial::{ConnectionError, go_style_message};

/// The ALPN identifier of HTTP/2.
pub(super) const H2: &[u8] = b"h2";
/// The ALPN protocols for HTTP, in order of preference.
pub(super) const HTTP: &[&[u8]] = &[H2, b"http/1.1"];
/// The ALPN protocols for gRPC.
pub(super) const GRPC: &[&[u8]] = &[H2];

/// Performs a TLS handshake on a connection, offering `protocols` through ALPN.
pub(super) async fn connect(
    tcp: TcpStream,
    host: &str,
    protocols: &[&[u8]],
) -> Result<TlsStream<TcpStream>, ConnectionError> {
    let mut config = client_config(Servers::Any, None).map_err(|error| ConnectionError::Tls(error.to_string()))?;
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    let name = ServerName::try_from(host.to_owned()).map_err(|error| ConnectionError::Tls(error.to_string()))?;
    TlsConnector::from(Arc::new(config)).connect(name, tcp).await.map_err(|error| {
        let tls = error.get_ref().and_then(|error| error.downcast_ref::<Error>());
        match tls {
            Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)) => ConnectionError::NotTls,
            Some(error) => ConnectionError::Tls(error.to_string()),
            None => ConnectionError::Tls(go_style_message(&error)),
        }
    })
}

/// Returns the protocol that the server selected.
pub(super) fn negotiated(stream: &TlsStream<TcpStream>) -> Option<&[u8]> {
    stream.get_ref().1.alpn_protocol()
}
