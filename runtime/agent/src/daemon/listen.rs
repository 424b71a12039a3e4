//! Opens the sockets of the API server.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use husk_api::{DEFAULT_NAMESPACE, KUBERNETES_SERVICE};
use husk_apiserver::{Api, Authority, Listener, Objects, SERVICES, serve_connections};
use husk_node::net::NetworkConfig;
use husk_util::{Shortage, is_disk_fault, spare};

use super::DaemonError;
use crate::DaemonConfig;
use crate::backup_format::AUTHORITY;

/// Interval between attempts to create the Unix socket on a full or failing disk.
const BIND_INTERVAL: Duration = Duration::from_secs(2);

/// The open sockets of the API.
pub(super) struct Listeners {
    pub(super) all: Vec<Listener>,
    /// The path of the Unix socket, if its disk was full or unwritable.
    pub(super) late_socket: Option<PathBuf>,
    /// The address that is served without authentication.
    pub(super) unauthenticated: Option<SocketAddr>,
    /// The address that is served with TLS.
    pub(super) secure: Option<SocketAddr>,
}

/// Binds the Unix socket and the configured TCP addresses.
pub(super) async fn listen(config: &DaemonConfig) -> Result<Listeners, DaemonError> {
    let socket = &config.socket;
    let (mut listeners, late_socket) = match bind_socket(socket) {
        Ok(listener) => (vec![listener], None),
        Err(error) if Shortage::from_error(&error).is_some() || is_disk_fault(&error) => {
            tracing::warn!("cannot create {} yet: {error}; put husk.socket on a tmpfs such as /run", socket.display());
            (Vec::new(), Some(socket.clone()))
        }
        Err(error) => return Err(DaemonError::Listen { place: socket.display().to_string(), error }),
    };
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
                let remedy = match error.kind() {
                    _ if error.raw_os_error().is_none() => "`husk kubeconfig` makes credentials",
                    io::ErrorKind::AddrInUse => "stop the program that uses the port, or change husk.secureListen",
                    _ => "check husk.secureListen",
                };
                tracing::warn!("the API does not listen on {address}: {error}; {remedy}");
            }
        }
    }
    Ok(Listeners { all: listeners, late_socket, unauthenticated, secure })
}

fn bind_socket(path: &Path) -> io::Result<Listener> {
    if let Some(dir) = path.parent() {
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    }
    Listener::unix(path)
}

/// Serves the API on the Unix socket as soon as that can be created.
pub(super) async fn serve_late_socket(api: Api, path: PathBuf) {
    loop {
        tokio::time::sleep(BIND_INTERVAL).await;
        if let Ok(listener) = bind_socket(&path) {
            return serve_connections(api, vec![listener]).await;
        }
    }
}

impl Listeners {
    /// Adds the listener behind the Service `kubernetes`, and lets pods reach and trust it. Returns its authority.
    pub(super) async fn add_for_pods(
        &mut self,
        data_dir: &Path,
        objects: &Objects,
        network: &mut NetworkConfig,
    ) -> Result<Arc<Authority>, DaemonError> {
        let path = data_dir.join(AUTHORITY);
        let (authority, is_stored) =
            open_authority(&path).map_err(|error| DaemonError::Data { path: path.clone(), error })?;
        // The node performs TLS for `wasi:http`, so it has to trust the certificate on behalf of its pods.
        network.http.ca_files.extend(is_stored.then_some(path));
        // The Service may not be stored yet, and it has another address if the first one was taken.
        let service = objects.get(&SERVICES.key(DEFAULT_NAMESPACE, KUBERNETES_SERVICE)).await.ok().flatten();
        let stored = service.and_then(|service| service["spec"]["clusterIP"].as_str()?.parse().ok());
        let mut cluster_ips: Vec<IpAddr> =
            network.service_range.hosts().take(1).map(IpAddr::V4).chain(stored).collect();
        cluster_ips.dedup();
        match Listener::for_pods(&authority, &cluster_ips, &self.all).await {
            Ok(listener) => {
                network.pod_api = listener.address();
                self.all.push(listener);
            }
            Err(error) => tracing::warn!(%error, "pods cannot reach the API; check the loopback interface"),
        }
        Ok(Arc::new(authority))
    }
}

/// Reads or creates the authority, and returns whether it is stored. If it is not, it lasts until the agent stops.
fn open_authority(path: &Path) -> io::Result<(Authority, bool)> {
    let unreadable = match Authority::read(path) {
        // The authority may have come from the spare, which the HTTPS client does not read.
        Ok(authority) => return Ok((authority, std::fs::read(path).ok() == spare::read(path).ok())),
        Err(error) => error,
    };
    let (authority, file) = (Authority::generate()?, path.display());
    let save = || spare::update(path, || authority.save(path));
    let saved = match unreadable.kind() {
        _ if spare::is_held(path) => Err(unreadable),
        io::ErrorKind::NotFound => save(),
        io::ErrorKind::InvalidData => {
            tracing::warn!("{file}: {unreadable}; replacing it, which invalidates all service account tokens");
            save()
        }
        _ => Err(unreadable),
    };
    if let Err(error) = &saved {
        tracing::warn!("{file}: {error}; service account tokens are valid only until the agent stops");
    }
    Ok((authority, saved.is_ok()))
}
