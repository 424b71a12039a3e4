//! Pod networking (NET-01 to NET-05).
//!
//! Each pod has its own loopback address. Binding `0.0.0.0`, `[::]`, `127.0.0.1` or `[::1]`, or connecting to
//! localhost, uses that address instead. Two pods can therefore both use port 8080, and neither sees the other's
//! localhost. If the agent may not bind a port, or the node has it on all addresses, the engine binds another port on the
//! pod's address. This is transparent to guests, and the agent finds the real port with
//! [`Container::locate`](crate::Container::locate).
//!
//! The engine makes no routing decisions. It passes every destination and every name to the pod's [`Network`], and
//! every client of a [`Published`] port to a [`Dispatch`]. No bytes are proxied: a connection to a Service goes straight
//! to an endpoint, and a socket that was accepted on a published port is handed to the guest.

mod autotune;
mod claim;
mod datagram;
pub(crate) mod grants;
#[cfg_attr(not(feature = "network"), path = "net/http_client/absent.rs")]
pub(crate) mod http_client;
mod interface;
mod listener;
mod localhost;
mod options;
pub(crate) mod payer;
mod ports;
mod published;
mod recent;
mod standalone;
pub(crate) mod tls;

use std::fmt;
use std::net::{IpAddr, SocketAddr, SocketAddrV4};
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

pub(crate) use self::autotune::{BufferBudget, Tuner};
pub(crate) use self::datagram::DatagramSocket;
pub use self::http_client::HttpClient;
pub(crate) use self::interface::{Bound, Interface};
pub(crate) use self::listener::{Accepted, Listener};
#[cfg(feature = "network")]
pub(crate) use self::options::set_peer_timeout;
pub(crate) use self::options::{BACKLOG, Options, reset};
pub(crate) use self::ports::Ports;
pub use self::published::{Dispatch, Published, Selected};
pub(crate) use self::standalone::Standalone;

/// Policy for traffic from a guest to addresses outside the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Egress {
    /// Deny all such traffic.
    #[default]
    Deny,
    /// Allow all such traffic, and use the host's resolver for names that are not in the pod's host list.
    Allow,
}

/// Transport protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcp => "TCP",
            Self::Udp => "UDP",
        })
    }
}

/// A pod's view of the network. The methods are called on the guests' threads and must not block.
pub trait Network: fmt::Debug + Send + Sync {
    /// Returns whether the pod binds and connects on the node's own addresses (`hostNetwork`).
    fn is_host_network(&self) -> bool;

    /// Applies the policies to a new connection or a datagram, and returns where it goes. The destination is never
    /// unspecified or IPv4-mapped. Datagrams with the same `source_port` should go to the same endpoint.
    fn route(&self, protocol: Protocol, source_port: u16, destination: SocketAddr) -> Result<Route, Refused>;

    /// Resolves a host name that is not an IP address.
    fn resolve(&self, name: &str) -> Resolution;

    /// Returns whether an HTTP request for `host` may go through the node's proxy.
    fn proxy_use(&self, host: &str, port: u16) -> ProxyUse;

    /// Returns the pod's counters.
    fn traffic(&self) -> &Traffic;

    /// Reports a fault, with the reason and message of a warning event. A guest can cause any number of calls.
    fn warn(&self, reason: &'static str, message: fmt::Arguments<'_>);

    /// Reports that the engine has opened a port for a container's `wasi:http` handler.
    fn on_serving_http(&self, _port: u16) {}

    /// Returns whether the kernel's port always differs from the guest's, so that programs of the host can bind that.
    fn has_private_ports(&self) -> bool {
        false
    }
}

/// The next hop of a connection or datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// A port of a pod. It is reachable only while a guest listens on it, so that a service of the host that listens on
    /// all addresses cannot be reached through a pod's address.
    Pod(SocketAddrV4),
    /// An address that is reached through the host's network stack.
    Host(SocketAddr),
}

/// The reason why a destination cannot be reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// No guest listens on the port, or the Service has no ready endpoint.
    NoListener,
    /// A policy denies the traffic.
    Denied,
}

/// The addresses of a name, in order of preference.
pub type Addresses = Result<Vec<IpAddr>, LookupError>;

/// The result of starting a name lookup.
pub enum Resolution {
    /// The result is known without a query.
    Ready(Addresses),
    /// A query is needed. Dropping the future cancels it.
    Pending(Pin<Box<dyn Future<Output = Addresses> + Send>>),
}

/// The reason why a name did not resolve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LookupError {
    /// The name is not a valid host name.
    Invalid,
    /// The name does not exist, or has no address.
    NotFound,
    /// No name server gave a usable response. A retry may succeed.
    Unavailable,
}

/// Whether a request may go through the node's HTTP proxy, which the node's policies cannot control.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyUse {
    /// The request must not use the proxy.
    Never,
    /// The request may use the proxy if the name resolves and the pod may connect to all its addresses.
    IfRoutable,
    /// The request may use the proxy.
    Always,
}

/// Counters for the sockets and HTTP requests of one pod.
#[derive(Debug, Default)]
pub struct Traffic {
    /// Payload bytes received.
    pub received: AtomicU64,
    /// Payload bytes sent.
    pub sent: AtomicU64,
    /// Incoming connections and datagrams that were dropped because the pod had no capacity for them.
    pub dropped: AtomicU64,
}

/// Connects a container to a [`Network`]. It replaces [`ContainerConfig::hosts`](crate::ContainerConfig::hosts) and
/// [`ContainerConfig::egress`](crate::ContainerConfig::egress).
#[derive(Clone, Debug)]
pub struct Attachment {
    /// The network of the container's pod.
    pub network: Arc<dyn Network>,
    /// The client for outgoing `wasi:http` requests.
    pub client: HttpClient,
    /// The settings that apply if the container exports `wasi:http/incoming-handler`.
    pub server: ServerConfig,
    /// The servers to which the node speaks TLS for the container.
    pub tls: Vec<tls::TlsDestination>,
    /// The grants for broadcast and multicast.
    pub udp: Option<grants::UdpAccess>,
}

impl Attachment {
    /// Creates an attachment with the system's root certificates, no proxy and the default server settings.
    pub fn new(network: Arc<dyn Network>) -> Self {
        Self::with_client(network, HttpClient::new(HttpClientConfig::default()))
    }

    /// Creates an attachment with the default server settings.
    pub fn with_client(network: Arc<dyn Network>, client: HttpClient) -> Self {
        Self { network, client, server: ServerConfig::default(), tls: Vec::new(), udp: None }
    }
}

/// Settings for outgoing `wasi:http` requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HttpClientConfig {
    /// PEM files with root certificates that are trusted in addition to the system's.
    pub ca_files: Vec<PathBuf>,
    /// The node's proxies.
    pub proxies: Proxies,
}

/// Proxy settings, in the syntax of the environment variables of the same names. An empty string means none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proxies {
    /// `HTTP_PROXY`.
    pub http: String,
    /// `HTTPS_PROXY`.
    pub https: String,
    /// `NO_PROXY`.
    pub no_proxy: String,
}

impl Proxies {
    /// Reads the settings from environment variables. The lower-case names take precedence, as in curl.
    pub fn from_env(variable: impl Fn(&str) -> Option<String>) -> Self {
        let get = |name: &str| variable(name).or_else(|| variable(&name.to_ascii_uppercase())).unwrap_or_default();
        Self { http: get("http_proxy"), https: get("https_proxy"), no_proxy: get("no_proxy") }
    }
}

/// Settings of a container that exports `wasi:http/incoming-handler`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerConfig {
    /// The TCP ports to serve.
    pub ports: Vec<u16>,
    /// Maximum number of requests that are handled at the same time.
    pub concurrency: NonZeroU32,
    /// Maximum number of requests that one instance handles in succession.
    pub requests_per_instance: NonZeroU32,
}

impl Default for ServerConfig {
    fn default() -> Self {
        const CONCURRENCY: NonZeroU32 = NonZeroU32::new(32).unwrap();
        Self { ports: vec![8080], concurrency: CONCURRENCY, requests_per_instance: NonZeroU32::MIN }
    }
}

/// Converts an IPv4-mapped IPv6 address to IPv4.
pub(crate) fn canonical(address: SocketAddr) -> SocketAddr {
    match address.ip().to_canonical() {
        IpAddr::V4(ip) => SocketAddr::new(ip.into(), address.port()),
        IpAddr::V6(_) => address,
    }
}

/// Returns an address in the form for a socket of the given family. IPv4 becomes IPv4-mapped IPv6.
///
/// An IPv6 client can reach a guest's IPv4 socket through a published port. It gets a stable stand-in address from the
/// reserved range 240.0.0.0/4, because the guest has no room for the real one.
pub(crate) fn in_family(address: SocketAddr, is_v6: bool) -> SocketAddr {
    let ip = match (address.ip().to_canonical(), is_v6) {
        (IpAddr::V4(ip), true) => ip.to_ipv6_mapped().into(),
        (IpAddr::V6(_), true) => return address,
        (IpAddr::V4(ip), false) => ip.into(),
        (IpAddr::V6(ip), false) => {
            let hash = ip.octets().iter().fold(0_u32, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193));
            IpAddr::V4((0xf000_0000 | hash >> 5).into())
        }
    };
    SocketAddr::new(ip, address.port())
}
