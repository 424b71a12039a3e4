//! Name resolution for a container that mounts its own `/etc/hosts`.

use std::fmt;
use std::fs::File;
use std::io::Read as _;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use husk_engine::Mount;
use husk_engine::net::{Network, Protocol, ProxyUse, Refused, Resolution, Route, Traffic};

use super::node_files::{self, HOSTS_PATH};

/// Maximum number of bytes that are read from the file.
const MAX_BYTES: u64 = 256 << 10;

/// A pod's network, preceded by the entries that a container's hosts file had when the container started.
#[derive(Debug)]
struct OwnHosts {
    network: Arc<dyn Network>,
    entries: Vec<(String, IpAddr)>,
}

/// Returns the network for a container with the mounts `volumes`.
pub(crate) fn apply(network: Arc<dyn Network>, volumes: &[Mount]) -> Arc<dyn Network> {
    let mount = volumes.iter().find(|mount| Path::new(&mount.guest) == Path::new(HOSTS_PATH) && mount.host.is_file());
    let mut bytes = Vec::new();
    match mount.map(|mount| File::open(&mount.host)?.take(MAX_BYTES).read_to_end(&mut bytes)) {
        Some(Ok(_)) => {
            Arc::new(OwnHosts { network, entries: node_files::host_entries(&String::from_utf8_lossy(&bytes)) })
        }
        _ => network,
    }
}

impl OwnHosts {
    fn addresses(&self, name: &str) -> Vec<IpAddr> {
        let name = name.trim_end_matches('.');
        let entries = self.entries.iter().filter(|(host, _)| host.eq_ignore_ascii_case(name));
        let mut addresses: Vec<_> = entries.map(|(_, ip)| *ip).collect();
        addresses.sort_by_key(IpAddr::is_ipv6);
        addresses.dedup();
        addresses
    }
}

impl Network for OwnHosts {
    fn is_host_network(&self) -> bool {
        self.network.is_host_network()
    }

    fn route(&self, protocol: Protocol, source_port: u16, destination: SocketAddr) -> Result<Route, Refused> {
        self.network.route(protocol, source_port, destination)
    }

    fn resolve(&self, name: &str) -> Resolution {
        let addresses = self.addresses(name);
        if addresses.is_empty() { self.network.resolve(name) } else { Resolution::Ready(Ok(addresses)) }
    }

    fn proxy_use(&self, host: &str, port: u16) -> ProxyUse {
        // A proxy would connect to another address than the one that the policies have allowed.
        if self.addresses(host).is_empty() { self.network.proxy_use(host, port) } else { ProxyUse::Never }
    }

    fn traffic(&self) -> &Traffic {
        self.network.traffic()
    }

    fn warn(&self, reason: &'static str, message: fmt::Arguments<'_>) {
        self.network.warn(reason, message);
    }
}
