//! The network settings in the configuration file.

use std::net::IpAddr;
use std::path::PathBuf;

use husk_engine::net::{Egress, Proxies};
use husk_images::RegistryAccess;
use husk_node::net::NetworkConfig;
use husk_util::{OwnProxy, Uplink};
use ipnet::{IpNet, Ipv4Net};
use serde::{Deserialize, Serialize};

use super::Configuration;

/// Settings for the traffic of pods.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
#[non_exhaustive]
pub struct NetworkSettings {
    /// Whether pods may connect to the node and to other machines. With `Deny`, a pod reaches only other pods, the
    /// addresses in `allowedCIDRs`, and those that a NetworkPolicy allows. Default: `Allow`.
    pub egress: Option<EgressDefault>,
    /// Ranges that pods may reach despite `egress: Deny`, such as `192.168.1.0/24`. Link-local addresses are reachable
    /// only if a link-local range is listed here. Default: none.
    #[serde(rename = "allowedCIDRs")]
    pub allowed_cidrs: Vec<String>,
    /// IPv4 range for the cluster IPs of Services, from /8 to /28. An allocated address hides the machine that has it.
    /// Default: `10.96.0.0/12`.
    #[serde(rename = "serviceCIDR")]
    pub service_cidr: Option<String>,
    /// Address that the node reports as its own. Default: that of the interface with the default route.
    #[serde(rename = "nodeIP")]
    pub node_ip: Option<IpAddr>,
    /// Whether pods leave their port numbers free for programs of the host. Those programs then cannot connect to a
    /// pod's address, and need a host port or a node port. Default: `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub private_pod_ports: Option<bool>,
    /// PEM files with root certificates for the `wasi:http` requests and TLS connections of guests and for system
    /// updates, in addition to the system's. Default: none.
    pub ca_files: Vec<PathBuf>,
    /// Proxy for `http` URLs. An empty string means none. Default: the agent's `HTTP_PROXY` for guests, and
    /// `httpsProxy` for pulls and updates.
    pub http_proxy: Option<String>,
    /// Proxy for the cluster, the relay, pulls, updates and the `https` requests of guests, such as
    /// `http://user:password@proxy.example:3128`. An empty string means none for guests. Default: the agent's `HTTPS_PROXY`.
    pub https_proxy: Option<String>,
    /// Comma-separated domains, addresses and ranges that are reached without a proxy. Pods and Services always are.
    /// Default: the agent's `NO_PROXY`.
    pub no_proxy: Option<String>,
}

/// The policy for traffic that no NetworkPolicy covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub enum EgressDefault {
    /// The traffic is allowed, as in Kubernetes.
    Allow,
    /// The traffic is denied.
    Deny,
}

impl Configuration {
    /// Returns the node's network settings. The address of the secure API is left to the caller.
    pub fn network(&self) -> NetworkConfig {
        // Validated when the configuration was parsed.
        self.checked_network().unwrap_or_default()
    }

    /// Returns the settings of the node's own outgoing connections.
    pub fn uplink(&self) -> Uplink {
        let settings = &self.husk.network;
        let https = settings.https_proxy.clone().unwrap_or_default();
        let http = settings.http_proxy.clone().unwrap_or_else(|| https.clone());

        let has_proxy = !http.is_empty() || !https.is_empty();
        let proxy = has_proxy.then(|| OwnProxy { http, https, no_proxy: self.network().http.proxies.no_proxy });
        Uplink { proxy, roots: settings.ca_files.clone(), metered: self.cluster().metered, ..Uplink::default() }
    }

    /// Returns the uplink, the mirrors and the client certificates of pulls.
    pub fn registry_access(&self) -> RegistryAccess {
        RegistryAccess {
            mirrors: self.husk.registry_mirrors.clone(),
            client_certificates: self.husk.registry_client_certificates.clone(),
            uplink: self.uplink(),
            fuel_counter: self.fuel_counter(),
        }
    }

    pub(super) fn checked_network(&self) -> Result<NetworkConfig, String> {
        let (settings, mut config) = (&self.husk.network, NetworkConfig::default());
        // `husk run` must also keep its guests from the port of an agent that uses the same file.
        config.unauthenticated_api = self.husk.listen;
        if settings.egress == Some(EgressDefault::Deny) {
            config.egress = Egress::Deny;
        }
        for text in &settings.allowed_cidrs {
            let cidr = text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
            let invalid =
                |_| format!("husk.network.allowedCIDRs: `{text}` is not a valid range; write it like 192.168.1.0/24");
            config.allowed_cidrs.push(cidr.map_err(invalid)?.trunc());
        }
        if let Some(text) = &settings.service_cidr {
            config.service_range = text.parse::<Ipv4Net>().ok().filter(is_service_range).map(|range| range.trunc()).ok_or_else(|| {
                format!(
                    "husk.network.serviceCIDR: `{text}` is not a unicast IPv4 range from /8 to /28 outside the loopback \
                     and link-local networks; write it like 10.96.0.0/12"
                )
            })?;
        }
        if let Some(ip) = settings.node_ip.filter(|ip| ip.is_unspecified() || ip.is_multicast()) {
            return Err(format!(
                "husk.network.nodeIP: {ip} is not a unicast address; use one of the node's, or leave it out"
            ));
        }
        config.node_ip = settings.node_ip;
        config.has_private_pod_ports = settings.private_pod_ports.unwrap_or(false);
        if let Some(path) = &self.resolv_conf {
            config.resolv_conf = Some(path.clone()).filter(|path| !path.as_os_str().is_empty());
        }
        config.http.ca_files = settings.ca_files.clone();
        let inherited = Proxies::from_env(|name| std::env::var(name).ok());
        config.http.proxies = Proxies {
            http: proxy("httpProxy", &settings.http_proxy)?.unwrap_or(inherited.http),
            https: proxy("httpsProxy", &settings.https_proxy)?.unwrap_or(inherited.https),
            no_proxy: settings.no_proxy.clone().unwrap_or(inherited.no_proxy),
        };
        Ok(config)
    }
}

fn is_service_range(range: &Ipv4Net) -> bool {
    let is_usable = |ip: std::net::Ipv4Addr| (1..224).contains(&ip.octets()[0]) && !ip.is_loopback();
    let link_local = std::net::Ipv4Addr::new(169, 254, 0, 0);
    (8..=28).contains(&range.prefix_len())
        && is_usable(range.network())
        && !range.network().is_link_local()
        && !range.contains(&link_local)
}

/// Checks a proxy's URL. The error does not repeat it, because it may contain a password.
fn proxy(field: &str, url: &Option<String>) -> Result<Option<String>, String> {
    let is_valid = |url: &str| {
        let rest = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
        url.is_empty() || rest.is_some_and(|rest| !rest.is_empty() && rest.bytes().all(|byte| byte.is_ascii_graphic()))
    };
    match url {
        Some(url) if !is_valid(url) => Err(format!(
            "husk.network.{field}: is not an http:// or https:// URL; write it like http://proxy.example:3128"
        )),
        _ => Ok(url.clone()),
    }
}
