//! The node's network settings.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use husk_engine::net::{Egress, HttpClientConfig};
use ipnet::{IpNet, Ipv4Net};

/// The network settings of a node. Start from `NetworkConfig::default()`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkConfig {
    /// The policy for traffic that leaves a pod and that no NetworkPolicy covers.
    pub egress: Egress,
    /// Destinations that are exempt from [`Egress::Deny`]. A link-local range here also lifts the ban on its addresses.
    pub allowed_cidrs: Vec<IpNet>,
    /// The range from which cluster IPs are allocated.
    pub service_range: Ipv4Net,
    /// The resolver configuration that pods inherit, or `None` for no name servers.
    pub resolv_conf: Option<PathBuf>,
    /// The node's address. By default it is that of the interface with the default route.
    pub node_ip: Option<IpAddr>,
    /// Root certificates and proxies for outgoing `wasi:http` requests.
    pub http: HttpClientConfig,
    /// The address at which the API is served without authentication. No guest can reach it.
    pub unauthenticated_api: Option<SocketAddr>,
    /// The address at which the API is served with TLS. It is the endpoint of the Service `kubernetes`.
    pub secure_api: Option<SocketAddr>,
    /// The address at which the API is served to pods. If it is set, connections to the Service `kubernetes` lead here.
    /// NetworkPolicies still apply to the port of `secure_api`, or to port 443 without one.
    pub pod_api: Option<SocketAddr>,
    /// Whether the ports of pods have other numbers in the kernel, so that they never block a program of the host.
    pub has_private_pod_ports: bool,
}

impl Default for NetworkConfig {
    fn default() -> Self {
        Self {
            egress: Egress::Allow,
            allowed_cidrs: Vec::new(),
            service_range: husk_api::DEFAULT_SERVICE_RANGE,
            resolv_conf: Some("/etc/resolv.conf".into()),
            node_ip: None,
            http: HttpClientConfig::default(),
            unauthenticated_api: None,
            secure_api: None,
            pod_api: None,
            has_private_pod_ports: false,
        }
    }
}
