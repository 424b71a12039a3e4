//! Opens the sockets of the API server.

use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt;

use husk_apiserver::Listener;

use super::{DaemonConfig, DaemonError};

/// The open sockets of the API.
pub(super) struct Listeners {
    pub(super) all: Vec<Listener>,
    /// The address that is served without authentication.
    pub(super) unauthenticated: Option<SocketAddr>,
    /// The address that is served with TLS.
    pub(super) secure: Option<SocketAddr>,
}

/// Binds the Unix socket and the configured TCP addresses.
pub(super) async fn listen(config: &DaemonConfig) -> Result<Listeners, DaemonError> {
    let socket = &config.socket;
    if let Some(dir) = socket.parent() {
        let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
        created.map_err(|error| DaemonError::Listen { place: socket.display().to_string(), error })?;
    }
    let unix = Listener::unix(socket);
    let mut listeners = vec![unix.map_err(|error| DaemonError::Listen { place: socket.display().to_string(), error })?];
    let (mut unauthenticated, mut secure) = (None, None);
    if let Some(address) = config.listen {
        let tcp = Listener::tcp(address).await;
        let tcp = tcp.map_err(|error| DaemonError::Listen { place: address.to_string(), error })?;
        unauthenticated = tcp.address().or(Some(address));
        listeners.push(tcp);
    }
    if let Some((address, credentials)) = &config.secure_listen {
        // Pods do not need the network, so a failure here is not fatal (NODE-05).
        match Listener::tls(*address, credentials).await {
            Ok(listener) => {
                secure = listener.address();
                listeners.push(listener);
            }
            Err(error) => {
                tracing::warn!("the API does not listen on {address}: {error}; `husk kubeconfig` makes credentials")
            }
        }
    }
    Ok(Listeners { all: listeners, unauthenticated, secure })
}
