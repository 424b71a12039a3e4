//! A relay, which gives each device behind NAT a port near the control plane.
//!
//! The relay forwards bytes. TLS runs from the caller to the device, which authenticates and authorizes the caller.

mod device;
mod ports;
pub(crate) mod protocol;
mod session;

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use self::ports::PortTable;
use crate::Error;
use crate::inbound::pending::PendingConnections;
use crate::inbound::socket;
use crate::inbound::throttle::Throttle;
use crate::inbound::tls::{self, ServingCertificate};

/// Port on which devices connect by default.
const DEFAULT_PORT: u16 = 10270;
/// Maximum number of devices that are connected but not authenticated yet.
const MAX_PENDING: usize = 512;
/// Maximum number of forwarded connections in all tunnels.
const MAX_FORWARDED: usize = 4096;
/// Minimum time between two warnings about peers that are not nodes, so that they cannot flood the log.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The settings of a [`Relay`].
#[derive(Clone, Debug)]
pub struct RelayConfig {
    /// Address on which devices connect.
    pub listen: SocketAddr,
    /// Address that the Nodes report, at which the API server reaches the relay.
    pub advertise_address: IpAddr,
    /// Address on which the nodes' ports listen.
    pub bind_address: IpAddr,
    /// Ports for new nodes.
    pub ports: RangeInclusive<u16>,
    /// Directory that stores the port of each node.
    pub data_dir: PathBuf,
    /// PEM file with the relay's certificate.
    pub tls_cert_file: PathBuf,
    /// PEM file with the key of that certificate.
    pub tls_private_key_file: PathBuf,
    /// PEM file with the authorities of the nodes' certificates.
    pub client_ca_file: PathBuf,
}

impl RelayConfig {
    /// Returns the default settings. The files are `tls.crt`, `tls.key` and `ca.crt` in `data_dir`.
    pub fn new(advertise_address: IpAddr, data_dir: PathBuf) -> Self {
        Self {
            listen: (Ipv4Addr::UNSPECIFIED, DEFAULT_PORT).into(),
            advertise_address,
            bind_address: advertise_address,
            ports: 20000..=29999,
            tls_cert_file: data_dir.join("tls.crt"),
            tls_private_key_file: data_dir.join("tls.key"),
            client_ca_file: data_dir.join("ca.crt"),
            data_dir,
        }
    }
}

/// A relay that is ready to accept devices.
pub struct Relay {
    listener: TcpListener,
    address: SocketAddr,
    shared: Arc<Shared>,
}

/// The state that all tunnels share.
struct Shared {
    config: RelayConfig,
    tls: TlsAcceptor,
    forwarded: Arc<Semaphore>,
    nodes: Mutex<Nodes>,
    warnings: Throttle,
}

struct Nodes {
    ports: PortTable,
    /// The listener of each node's latest tunnel, and the channel that ends that tunnel when it is dropped.
    tunnels: HashMap<String, (Weak<TcpListener>, oneshot::Sender<()>)>,
}

/// A tunnel's use of its node's port. The port is closed while the node has no tunnel.
struct Port {
    listener: Arc<TcpListener>,
    number: u16,
    /// Resolves when the node has opened a newer tunnel.
    replaced: oneshot::Receiver<()>,
}

impl Relay {
    /// Checks the settings, reads the files and binds the port for devices. Must be called within a Tokio runtime.
    pub fn bind(config: RelayConfig) -> Result<Self, Error> {
        Self::try_bind(config).map_err(Error::Invalid)
    }

    fn try_bind(config: RelayConfig) -> Result<Self, String> {
        let RelayConfig { listen, advertise_address, bind_address, .. } = config;
        if advertise_address.is_unspecified() || advertise_address.is_multicast() {
            return Err(format!(
                "--advertise-address: the API server cannot connect to {advertise_address}; use an address of this host"
            ));
        }
        if config.ports.is_empty() || *config.ports.start() == 0 {
            return Err("--ports: the range must start above 0 and must not end before its start".into());
        }
        socket::listen(SocketAddr::new(bind_address, 0)).map_err(|error| {
            format!("cannot listen on {bind_address}: {error}; set --bind-address to an address of this host")
        })?;
        tls::read_authorities(&config.client_ca_file)?;
        let certificate = ServingCertificate::from_files(&config.tls_cert_file, &config.tls_private_key_file)?;
        let ports = PortTable::open(&config.data_dir, config.ports.clone())?;
        let bound = socket::listen(listen).and_then(|listener| Ok((listener.local_addr()?, listener)));
        let (address, listener) =
            bound.map_err(|error| format!("cannot listen on {listen}: {error}; set another --listen"))?;
        let shared = Shared {
            config,
            tls: tls::acceptor(certificate, b"h2")?,
            forwarded: Arc::new(Semaphore::new(MAX_FORWARDED)),
            nodes: Mutex::new(Nodes { ports, tunnels: HashMap::new() }),
            warnings: Throttle::new(WARNING_INTERVAL),
        };
        Ok(Self { listener, address, shared: Arc::new(shared) })
    }

    /// Returns the address on which devices connect.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves devices. Never returns; dropping the future closes all tunnels.
    pub async fn run(self) {
        let (pending, mut devices) = (PendingConnections::new(MAX_PENDING), JoinSet::new());
        loop {
            let (stream, from) = socket::accept(&self.listener).await;
            while devices.try_join_next().is_some() {}
            devices.spawn(device::serve(self.shared.clone(), stream, pending.admit(from)));
        }
    }
}

impl Shared {
    /// Passes a node's port to a new tunnel and ends the previous one, which may be dead without the relay having
    /// noticed. Blocks while a new assignment is written.
    fn open_port(&self, node: &str) -> Result<Port, String> {
        let mut nodes = self.nodes.lock().unwrap_or_else(PoisonError::into_inner);
        let listener = match nodes.tunnels.get(node).and_then(|(listener, _)| listener.upgrade()) {
            Some(listener) => listener,
            None => Arc::new(nodes.ports.listen(node, self.config.bind_address)?),
        };
        let number = listener.local_addr().map_err(|error| error.to_string())?.port();
        let (replace, replaced) = oneshot::channel();
        nodes.tunnels.insert(node.to_owned(), (Arc::downgrade(&listener), replace));
        Ok(Port { listener, number, replaced })
    }
}
