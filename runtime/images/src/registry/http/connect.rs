//! Opens the connection for a request: TCP, the tunnel through a proxy, and TLS.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use husk_util::http_client::{Body, Stream, start_http1};
use husk_util::proxy::Proxy;
use husk_util::{Tunnel, open_tunnel, task};
use hyper::Uri;
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper::header::HeaderValue;
use hyper_util::client::legacy::connect::HttpConnector;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tower_service::Service as _;

/// Time within which one of a host's addresses must accept. Each gets an equal part.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// Idle time before each TCP keepalive probe.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
const KEEPALIVE_PROBES: u32 = 3;

/// An open connection to a server or its proxy.
pub(super) struct Connection {
    pub(super) sender: SendRequest<Body>,
    /// The local and the remote address of the socket.
    pub(super) ends: (SocketAddr, SocketAddr),
}

/// Connects to the server of `target`, or to the proxy that forwards requests to it.
pub(super) async fn open(tls: &TlsConnector, target: &Uri, proxy: Option<&Proxy>) -> io::Result<Connection> {
    let peer = proxy.map_or(target, Proxy::uri);
    if !matches!(peer.scheme_str(), Some("http" | "https")) {
        return Err(io::Error::other("SOCKS is not supported; use an http:// or https:// proxy"));
    }

    let socket = dial(peer).await?;
    let ends = (socket.local_addr()?, socket.peer_addr()?);
    let mut stream = secure(tls, peer, Box::new(socket)).await?;

    if let Some(proxy) = proxy.filter(|_| uses_tls(target)) {
        tunnel(&mut *stream, proxy, target).await?;
        stream = secure(tls, target, stream).await?;
    }

    let (sender, driver) = start_http1(Builder::new(), stream).await.map_err(io::Error::other)?;
    task::spawn(async { drop(driver.await) });
    Ok(Connection { sender, ends })
}

/// Opens a TCP connection. The connector races IPv6 against IPv4 (RFC 6555).
async fn dial(peer: &Uri) -> io::Result<TcpStream> {
    let mut connector = HttpConnector::new();
    connector.enforce_http(false);
    connector.set_nodelay(true);
    connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
    connector.set_keepalive(Some(KEEPALIVE_INTERVAL));
    connector.set_keepalive_interval(Some(KEEPALIVE_INTERVAL));
    connector.set_keepalive_retries(Some(KEEPALIVE_PROBES));
    #[cfg(target_os = "linux")]
    connector.set_tcp_user_timeout(Some(2 * KEEPALIVE_INTERVAL));

    Ok(connector.call(peer.clone()).await.map_err(io::Error::other)?.into_inner())
}

async fn tunnel(stream: &mut dyn Stream, proxy: &Proxy, target: &Uri) -> io::Result<()> {
    let authority = format!("{}:{}", target.host().unwrap_or_default(), target.port_u16().unwrap_or(443));
    match open_tunnel(stream, &authority, proxy.authorization().map(HeaderValue::as_bytes)).await? {
        Tunnel::Open => Ok(()),
        Tunnel::Refused(status) => Err(io::Error::other(format!(
            "the proxy refused the tunnel with {status:?}; check its credentials and rules"
        ))),
    }
}

/// Performs the TLS handshake if the scheme of `peer` is `https`.
async fn secure(tls: &TlsConnector, peer: &Uri, stream: Box<dyn Stream>) -> io::Result<Box<dyn Stream>> {
    if !uses_tls(peer) {
        return Ok(stream);
    }

    let host = peer.host().unwrap_or_default().trim_start_matches('[').trim_end_matches(']');
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    Ok(Box::new(tls.connect(name, stream).await?))
}

fn uses_tls(uri: &Uri) -> bool {
    uri.scheme_str() == Some("https")
}
