//! TCP connections to a pod's server, or to the `host` that a handler specifies.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::{fmt, io};

use rustix::io::Errno;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;

/// Limits the number of concurrent DNS lookups, because each occupies a thread until the resolver returns.
static LOOKUPS: Semaphore = Semaphore::const_new(8);

/// Maps a pod's address to the one that the node connects to. They can differ for ports that the node cannot bind.
/// Returns an error for an address that probes and hooks must not reach.
pub(crate) trait AddressMap: Fn(SocketAddr) -> io::Result<SocketAddr> + Send + Sync {}

impl<F: Fn(SocketAddr) -> io::Result<SocketAddr> + Send + Sync> AddressMap for F {}

/// A host name or address, and a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Endpoint {
    /// The host name or IP address, without brackets.
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// An error from connecting to a server or waiting for its response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectionError {
    /// The TCP connection failed.
    #[error("dial tcp {address}: {}", go_style_message(.error))]
    Dial {
        /// The address that was dialled.
        address: SocketAddr,
        /// The underlying I/O error.
        error: io::Error,
    },
    /// The host name cannot be resolved.
    #[error("dial tcp: lookup {host}: {error}")]
    Lookup {
        /// The host name.
        host: String,
        /// The resolver's error.
        error: io::Error,
    },
    /// The server does not support TLS. It most likely serves plain HTTP.
    #[error("http: server gave HTTP response to HTTPS client")]
    NotTls,
    /// The server supports TLS, but the handshake failed.
    #[error("tls: {0}")]
    Tls(String),
    /// The server does not support HTTP/2, which gRPC requires.
    #[error("{0}")]
    NotHttp2(String),
    /// The response is not valid HTTP, or the connection was interrupted.
    #[error("{}", causes(.0))]
    Http(#[from] hyper::Error),
}

impl ConnectionError {
    /// Returns whether the node lacked the resources to connect, in which case the server's health is unknown.
    pub(crate) fn is_local_failure(&self) -> bool {
        const LOCAL_ERRORS: [Errno; 5] = [Errno::MFILE, Errno::NFILE, Errno::NOBUFS, Errno::NOMEM, Errno::ADDRNOTAVAIL];
        match self {
            Self::Dial { error, .. } => Errno::from_io_error(error).is_some_and(|error| LOCAL_ERRORS.contains(&error)),
            Self::Lookup { .. } | Self::NotTls | Self::Tls(_) | Self::NotHttp2(_) | Self::Http(_) => false,
        }
    }
}

/// Connects to the first of the endpoint's addresses that accepts.
pub(crate) async fn dial(endpoint: &Endpoint, map_address: &impl AddressMap) -> Result<TcpStream, ConnectionError> {
    let addresses = lookup(endpoint).await?;
    let mut last_error =
        ConnectionError::Lookup { host: endpoint.host.clone(), error: io::Error::other("no such host") };
    for address in addresses {
        let connected = async {
            let stream = TcpStream::connect(map_address(address)?).await?;
            stream.set_nodelay(true)?;
            Ok(stream)
        };
        match connected.await {
            Ok(stream) => return Ok(stream),
            Err(error) => last_error = ConnectionError::Dial { address, error },
        }
    }
    Err(last_error)
}

/// Rejects an address that leads to `api`, the agent's unauthenticated port.
pub(super) fn deny_api(address: SocketAddr, api: Option<SocketAddr>) -> io::Result<SocketAddr> {
    // Pods also have loopback addresses, and may use the same port number on them.
    let is_api = |api: SocketAddr| {
        let (ip, api_ip) = (address.ip().to_canonical(), api.ip().to_canonical());
        api.port() == address.port() && (ip == api_ip || ip.is_unspecified() || api_ip.is_unspecified())
    };
    if api.is_some_and(is_api) {
        let message = "this is the agent's unauthenticated port, which probes and hooks cannot use";
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, message));
    }
    Ok(address)
}

async fn lookup(endpoint: &Endpoint) -> Result<Vec<SocketAddr>, ConnectionError> {
    let Endpoint { host, port } = endpoint.clone();
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    // The semaphore is never closed.
    let permit = LOOKUPS.acquire().await;
    let found = husk_util::task::spawn_blocking(move || {
        let found = (&*host, port).to_socket_addrs().map(Iterator::collect);
        drop(permit);
        found
    });
    let found = found.await.unwrap_or_else(|error| Err(io::Error::other(error)));
    found.map_err(|error| ConnectionError::Lookup { host: endpoint.host.clone(), error })
}

/// Formats an I/O error as upstream does, without the error number.
pub(super) fn go_style_message(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => "connect: connection refused".into(),
        io::ErrorKind::ConnectionReset => "connection reset by peer".into(),
        io::ErrorKind::HostUnreachable => "connect: no route to host".into(),
        io::ErrorKind::NetworkUnreachable => "connect: network is unreachable".into(),
        io::ErrorKind::TimedOut => "i/o timeout".into(),
        _ => error.to_string(),
    }
}

fn causes(error: &hyper::Error) -> String {
    let mut message = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(error) = cause {
        message = format!("{message}: {error}");
        cause = error.source();
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_unauthenticated_port_is_denied() {
        let api = Some(SocketAddr::from(([127, 0, 0, 1], 8001)));
        let is_denied = |address: &str| deny_api(address.parse().expect("an address"), api).is_err();
        for address in ["127.0.0.1:8001", "0.0.0.0:8001", "[::ffff:127.0.0.1]:8001"] {
            assert!(is_denied(address), "{address}");
        }
        for address in ["127.0.0.1:8002", "127.1.0.2:8001"] {
            assert!(!is_denied(address), "{address}");
        }
    }
}
