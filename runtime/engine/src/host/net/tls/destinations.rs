//! Selects the declaration that applies to a connection.
//!
//! The port alone decides that a connection needs TLS, so no DNS answer can make it plain. Addresses only select among
//! the hosts that share a port, and detect a connection to the wrong port of a declared host.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

use tokio_rustls::rustls::pki_types::ServerName;

use super::TlsVolume;

/// Maximum number of addresses that are recorded for one destination.
const MAX_ADDRESSES: usize = 64;

/// A server to which the node speaks TLS on behalf of a pod.
#[derive(Clone, Debug)]
pub struct TlsDestination {
    /// The name or address that the server's certificate must have, without a trailing dot.
    pub host: ServerName<'static>,
    /// The TCP port to which guests connect.
    pub port: u16,
    /// Other ports of the host that guests may use without the node's TLS.
    pub plain_ports: Vec<u16>,
    /// The protocols to offer with ALPN, in order of preference.
    pub alpn: Vec<Vec<u8>>,
    /// The source of the certificates.
    pub credentials: TlsCredentials,
}

/// The source of the certificates for a destination.
#[derive(Clone, Debug)]
pub enum TlsCredentials {
    /// A volume has the CA, and may have a client certificate.
    Volume(Arc<dyn TlsVolume>),
    /// The node's root certificates are trusted. The volume, if any, must have a client certificate.
    NodeRoots(Option<Arc<dyn TlsVolume>>),
}

/// The reason why a connection fits no declaration and may not be plain either.
#[derive(Debug, thiserror::Error)]
pub(super) enum Mismatch {
    #[error(
        "plain connection to port {port} of {host} denied: husk.dev/tls declares port {declared}; connect to that \
         port, or list {port} in plainPorts"
    )]
    Port { host: String, port: u16, declared: u16 },
    #[error(
        "connection to port {port} of {host} denied: husk.dev/tls declares several hosts with this port, and the \
         address does not identify one; connect by name, to hosts with different addresses"
    )]
    Host { host: String, port: u16 },
}

/// The destinations of one container.
#[derive(Debug)]
pub(crate) struct Destinations(Vec<Entry>);

#[derive(Debug)]
struct Entry {
    destination: Arc<TlsDestination>,
    /// The addresses that the container has resolved for the host, newest first.
    addresses: Mutex<VecDeque<IpAddr>>,
}

impl Entry {
    fn is_named(&self, host: &str) -> bool {
        match host.parse::<IpAddr>() {
            Ok(ip) => self.destination.host == ServerName::from(ip.to_canonical()),
            Err(_) => self.destination.host.to_str().eq_ignore_ascii_case(host.trim_end_matches('.')),
        }
    }

    fn matches(&self, host: &str) -> bool {
        let addresses = self.addresses.lock().unwrap_or_else(PoisonError::into_inner);
        self.is_named(host) || host.parse().is_ok_and(|ip: IpAddr| addresses.contains(&ip.to_canonical()))
    }
}

impl Destinations {
    pub(super) fn new(destinations: Vec<TlsDestination>) -> Self {
        let entry = |destination| Entry { destination: Arc::new(destination), addresses: Mutex::default() };
        Self(destinations.into_iter().map(entry).collect())
    }

    /// Records the result of a lookup. Earlier addresses stay, because a guest may have cached them.
    pub(super) fn record(&self, name: &str, found: &[IpAddr]) {
        for entry in self.0.iter().filter(|entry| entry.is_named(name)) {
            let mut addresses = entry.addresses.lock().unwrap_or_else(PoisonError::into_inner);
            for ip in found.iter().rev().map(IpAddr::to_canonical) {
                addresses.retain(|known| *known != ip);
                addresses.truncate(MAX_ADDRESSES - 1);
                addresses.push_front(ip);
            }
        }
    }

    /// Returns whether a host is declared.
    pub(super) fn has_host(&self, host: &str) -> bool {
        self.0.iter().any(|entry| entry.is_named(host))
    }

    /// Returns the declaration of exactly this host and port.
    #[cfg(feature = "network")]
    pub(crate) fn get(&self, host: &str, port: u16) -> Option<Arc<TlsDestination>> {
        let entry = self.0.iter().find(|entry| entry.destination.port == port && entry.is_named(host))?;
        Some(entry.destination.clone())
    }

    /// Returns the declaration for a connection to a name or an address, or `None` if it stays plain.
    pub(super) fn select(&self, host: &str, port: u16) -> Result<Option<Arc<TlsDestination>>, Mismatch> {
        let mut candidates: Vec<_> = self.0.iter().filter(|entry| entry.destination.port == port).collect();
        if candidates.is_empty() {
            return self.check_plain(host, port).map(|()| None);
        }

        if candidates.len() > 1 {
            candidates.retain(|entry| entry.matches(host));
        }
        match candidates[..] {
            [entry] => Ok(Some(entry.destination.clone())),
            _ => Err(Mismatch::Host { host: host.to_owned(), port }),
        }
    }

    fn check_plain(&self, host: &str, port: u16) -> Result<(), Mismatch> {
        let of_host = || self.0.iter().filter(|entry| entry.matches(host)).map(|entry| &entry.destination);
        match of_host().next() {
            Some(first) if !of_host().any(|each| each.plain_ports.contains(&port)) => {
                Err(Mismatch::Port { host: first.host.to_str().into_owned(), port, declared: first.port })
            }
            _ => Ok(()),
        }
    }
}
