//! TLS to a pod. As upstream, its certificate is not verified: the node has made the connection to the pod itself.

use std::io;
use std::sync::Arc;

use husk_util::tls::{Servers, client_config};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;

pub(super) async fn connect(socket: TcpStream) -> io::Result<TlsStream<TcpStream>> {
    let config = client_config(Servers::Any, None).map_err(io::Error::other)?;
    let name = ServerName::from(socket.peer_addr()?.ip());
    TlsConnector::from(Arc::new(config)).connect(name, socket).await
}
