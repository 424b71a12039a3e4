//! Opens a TLS connection to the API server, directly or through an HTTP proxy.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use husk_util::internal::{Tunnel, open_tunnel};
use hyper::header::HeaderValue;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::transport::Transport;
use crate::{Credentials, Server, simulation};

/// Timeout for each step: the name lookup, the TCP handshake and the TLS handshake.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns a connection on which HTTP/2 has been negotiated.
pub(super) async fn dial(credentials: &Credentials) -> io::Result<TlsStream<Transport>> {
    let stream = dial_tls(credentials, b"h2").await?;
    match stream.get_ref().1.alpn_protocol() {
        Some(b"h2") => Ok(stream),
        _ => Err(io::Error::other("it does not support HTTP/2; make any load balancer pass TLS through")),
    }
}

impl Credentials {
    /// Opens a TLS connection for HTTP/1.1, which the API of an agent serves. The caller must send the token.
    pub async fn connect_http1(&self) -> io::Result<impl AsyncRead + AsyncWrite + Send + Unpin + use<>> {
        dial_tls(self, b"http/1.1").await
    }
}

/// Returns a TLS connection that offers one application protocol.
async fn dial_tls(credentials: &Credentials, protocol: &[u8]) -> io::Result<TlsStream<Transport>> {
    let mut config = credentials.tls_config().map_err(io::Error::other)?;
    config.alpn_protocols = vec![protocol.to_vec()];
    let name = credentials.server_name.as_ref().unwrap_or(&credentials.server.host);
    let name = ServerName::try_from(name.clone()).map_err(|_| io::Error::other("tls-server-name is not a DNS name"))?;
    let connector = TlsConnector::from(Arc::new(config));

    let attempt = async |route| {
        let stream = match simulation::current() {
            Some(simulation) => timeout(STEP_TIMEOUT, simulation.connect()).await??,
            None => Transport::from_tcp(dial_tcp(credentials, route).await?)?,
        };
        let handshake = timeout(STEP_TIMEOUT, connector.connect(name.clone(), stream));
        handshake.await.map_err(|_| timed_out("the TLS handshake"))?
    };
    match attempt(Route::Configured).await {
        Err(cause) if has_direct_route(credentials) => attempt(Route::Direct).await.map_err(|error| {
            let proxy = if credentials.uplink.proxy.is_some() { "husk.network.httpsProxy" } else { "HTTPS_PROXY" };
            io::Error::new(error.kind(), format!("through {proxy}: {cause}; without it: {error}"))
        }),
        result => result,
    }
}

/// The way to a server.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Route {
    /// Through the proxy, if there is one.
    Configured,
    /// Without the node's proxy.
    Direct,
}

/// Returns whether [`Route::Direct`] is another route. A fallback uplink may not reach the proxy, and one that is meant for
/// guests may intercept TLS.
pub(crate) fn has_direct_route(credentials: &Credentials) -> bool {
    credentials.proxy.is_none() && node_proxy(credentials).is_some()
}

/// Returns a TCP connection to the server. The kubeconfig's proxy takes precedence over that of the node.
pub(crate) async fn dial_tcp(credentials: &Credentials, route: Route) -> io::Result<TcpStream> {
    let server = &credentials.server;
    let stream = match (&credentials.proxy, node_proxy(credentials).filter(|_| route == Route::Configured)) {
        (Some(proxy), _) => {
            through_proxy(&proxy.server, proxy.authorization().as_deref().map(str::as_bytes), server).await?
        }
        (None, Some(proxy)) => through_node_proxy(&proxy, server).await?,
        (None, None) => connect(server).await?,
    };
    stream.set_nodelay(true)?;
    Ok(stream)
}

fn node_proxy(Credentials { server, uplink, .. }: &Credentials) -> Option<Intercept> {
    let is_loopback = server.host == "localhost" || server.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let matcher = match &uplink.proxy {
        Some(proxy) => Matcher::builder().https(&*proxy.https).no(&*proxy.no_proxy).build(),
        // As in a kubelet, the proxy of the environment is not used for loopback.
        None if is_loopback || simulation::current().is_some() => return None,
        None => Matcher::from_env(),
    };
    matcher.intercept(&server.to_string().parse().ok()?)
}

async fn through_node_proxy(proxy: &Intercept, server: &Server) -> io::Result<TcpStream> {
    let address = Server::with_scheme(&proxy.uri().to_string(), "http", 80);
    let address = address.ok_or_else(|| io::Error::other("only an http:// proxy can reach a cluster"))?;
    through_proxy(&address, proxy.basic_auth().map(HeaderValue::as_bytes), server).await
}

async fn through_proxy(proxy: &Server, authorization: Option<&[u8]>, server: &Server) -> io::Result<TcpStream> {
    let mut stream = connect(proxy).await?;
    timeout(STEP_TIMEOUT, tunnel(&mut stream, authorization, server)).await.map_err(|_| timed_out("the proxy"))??;
    Ok(stream)
}

/// Tries the addresses of a host in turn.
async fn connect(server: &Server) -> io::Result<TcpStream> {
    let lookup = timeout(STEP_TIMEOUT, lookup_host((server.host.as_str(), server.port)));
    let addresses: Vec<_> = lookup.await.map_err(|_| timed_out("the name lookup"))??.collect();
    // An address that drops packets must leave time for the others.
    let share = STEP_TIMEOUT / addresses.len().clamp(1, 3) as u32;
    let mut failure = io::Error::other("the name has no address");
    for address in addresses {
        match timeout(share, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => failure = error,
            Err(_) => failure = timed_out("the connection attempt"),
        }
    }
    Err(failure)
}

/// Sends `CONNECT` and reads the response.
async fn tunnel(stream: &mut TcpStream, authorization: Option<&[u8]>, server: &Server) -> io::Result<()> {
    match open_tunnel(stream, &server.authority(), authorization).await? {
        Tunnel::Open => Ok(()),
        Tunnel::Refused(status) if status.is_empty() => Err(io::ErrorKind::UnexpectedEof.into()),
        Tunnel::Refused(status) => Err(io::Error::other(format!("the proxy responded with {status:?}"))),
    }
}

fn timed_out(step: &str) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("{step} timed out"))
}
