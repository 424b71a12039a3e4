//! A pod's resolver configuration: `dnsPolicy` and `dnsConfig`, merged with the node's `resolv.conf`.

use std::fmt::Write as _;
use std::io::Read as _;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6};
use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, PodDNSConfig};
use resolv_conf::ScopedIp;

use super::CLUSTER_DOMAIN;
use super::names::in_cluster_domain;
use super::pod_info::{is_host_network, namespace};

/// The port of name servers.
pub(super) const DNS_PORT: u16 = 53;
/// Maximum number of bytes that are read from `resolv.conf`.
const MAX_FILE_BYTES: u64 = 64 << 10;
/// Limits of glibc and the kubelet.
const MAX_SERVERS: usize = 3;
const MAX_SEARCHES: usize = 32;
const MAX_NDOTS: usize = 15;
/// `ndots` under `ClusterFirst`, as upstream.
const CLUSTER_NDOTS: usize = 5;

/// The content of a `resolv.conf`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DnsSettings {
    /// The node's name servers, which are not subject to the pod's policies.
    pub(super) node_servers: Vec<SocketAddr>,
    /// The name servers in `dnsConfig`, which are reached like any other destination.
    pub(super) pod_servers: Vec<IpAddr>,
    /// The server that is used if neither the node nor the pod names one.
    fallback_server: Option<SocketAddr>,
    pub(super) searches: Vec<String>,
    /// Minimum number of dots for a name to be tried as it is before the search domains.
    pub(super) ndots: usize,
    /// Time to wait for one response.
    pub(super) timeout: Duration,
    /// Number of times that a query is sent.
    pub(super) attempts: usize,
    /// Whether queries use only TCP (`use-vc`).
    pub(super) uses_tcp: bool,
    /// Whether only IPv4 addresses are queried (`no-aaaa`).
    pub(super) skips_ipv6: bool,
}

impl Default for DnsSettings {
    fn default() -> Self {
        let (node_servers, pod_servers, searches) = Default::default();
        Self {
            node_servers,
            pod_servers,
            fallback_server: None,
            searches,
            ndots: 1,
            timeout: Duration::from_secs(5),
            attempts: 2,
            uses_tcp: false,
            skips_ipv6: false,
        }
    }
}

impl DnsSettings {
    /// Reads the node's file. As in glibc, a missing file or one without name servers selects 127.0.0.1.
    pub(super) fn read(path: &Path) -> Self {
        let mut text = Vec::new();
        let _ = std::fs::File::open(path).and_then(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut text));

        let mut settings = Self::parse(&text);
        // If nothing listens there, lookups fail at once with an event that names the missing setting.
        if settings.node_servers.is_empty() && has_local_server() {
            settings.fallback_server = Some((Ipv4Addr::LOCALHOST, DNS_PORT).into());
        }
        settings
    }

    /// Parses a `resolv.conf`. As in glibc, lines that are not understood are ignored.
    pub(super) fn parse(text: &[u8]) -> Self {
        let (config, _) =
            resolv_conf::Config::parse_with_errors(text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text));
        let address = |server: &ScopedIp| match server {
            ScopedIp::V4(ip) => SocketAddr::new((*ip).into(), DNS_PORT),
            ScopedIp::V6(ip, zone) => SocketAddrV6::new(*ip, DNS_PORT, 0, zone.as_deref().map_or(0, zone_index)).into(),
        };
        let mut settings = Self { node_servers: config.nameservers.iter().map(address).collect(), ..Self::default() };
        settings.uses_tcp = config.use_vc;
        settings.skips_ipv6 = config.no_aaaa;
        settings.node_servers.truncate(MAX_SERVERS);
        settings.add_searches(config.get_last_search_or_domain());
        for (name, value) in [("ndots", config.ndots), ("timeout", config.timeout), ("attempts", config.attempts)] {
            settings.set_option(name, value as usize);
        }
        settings
    }

    fn add_searches<'a>(&mut self, domains: impl IntoIterator<Item = &'a String>) {
        for domain in domains {
            let domain = domain.trim_end_matches('.').to_ascii_lowercase();
            if !domain.is_empty() && !self.searches.contains(&domain) && self.searches.len() < MAX_SEARCHES {
                self.searches.push(domain);
            }
        }
    }

    fn set_option(&mut self, name: &str, value: usize) {
        match name {
            "ndots" => self.ndots = value.min(MAX_NDOTS),
            "timeout" => self.timeout = Duration::from_secs(value.clamp(1, 30) as u64),
            "attempts" => self.attempts = value.clamp(1, 5),
            _ => {}
        }
    }

    /// Returns the absolute names to try for a name, in order. The name must be in lower case.
    pub(super) fn candidates(&self, name: &str) -> Vec<String> {
        if let Some(absolute) = name.strip_suffix('.') {
            return vec![absolute.to_owned()];
        }
        // The search path would only send a cluster name to the node's name servers, which may be unreachable.
        if in_cluster_domain(name).is_some() {
            return vec![name.to_owned()];
        }
        let mut names: Vec<String> = self.searches.iter().map(|domain| format!("{name}.{domain}")).collect();
        let position = if name.matches('.').count() >= self.ndots { 0 } else { names.len() };
        names.insert(position, name.to_owned());
        names
    }

    /// Returns the time that the queries for one name take if no server responds.
    pub(super) fn time_per_name(&self) -> Duration {
        let queries = (self.node_servers.len() + self.pod_servers.len()) * self.attempts;
        self.timeout.saturating_mul(u32::try_from(queries).unwrap_or(u32::MAX))
    }

    /// Returns the settings in the syntax of `resolv.conf`.
    pub(super) fn to_file(&self) -> String {
        let mut text = String::new();
        if !self.searches.is_empty() {
            let _ = writeln!(text, "search {}", self.searches.join(" "));
        }
        for server in self.node_servers.iter().map(SocketAddr::ip).chain(self.pod_servers.iter().copied()) {
            let _ = writeln!(text, "nameserver {server}");
        }
        let Self { ndots, timeout, attempts, .. } = self;
        let tcp = if self.uses_tcp { " use-vc" } else { "" };
        let ipv6 = if self.skips_ipv6 { " no-aaaa" } else { "" };
        let _ = writeln!(text, "options ndots:{ndots} timeout:{} attempts:{attempts}{tcp}{ipv6}", timeout.as_secs());
        text
    }
}

/// Returns whether a UDP socket is bound to port 53 of 127.0.0.1 or of a wildcard address.
fn has_local_server() -> bool {
    // The kernel prints addresses in the machine's byte order.
    let localhost = format!("{:08X}", u32::from_ne_bytes(Ipv4Addr::LOCALHOST.octets()));
    let port = format!(":{DNS_PORT:04X}");

    ["/proc/net/udp", "/proc/net/udp6"].iter().flat_map(std::fs::read_to_string).any(|table| {
        let mut addresses = table.lines().filter_map(|line| line.split_whitespace().nth(1)?.strip_suffix(&port));
        addresses.any(|address| address == localhost || address.bytes().all(|digit| digit == b'0'))
    })
}

/// Returns the interface index for the zone of a link-local address (RFC 4007), or 0 if there is no such interface.
fn zone_index(zone: &str) -> u32 {
    nix::net::if_::if_nametoindex(zone).ok().or_else(|| zone.parse().ok()).unwrap_or(0)
}

/// The DNS fields of a pod.
#[derive(Debug)]
pub(super) struct PodDns {
    namespace: String,
    /// Whether the names of the cluster domain resolve.
    pub(super) is_cluster_first: bool,
    /// Whether the node's settings apply.
    inherits: bool,
    config: PodDNSConfig,
}

impl PodDns {
    pub(super) fn new(pod: &Pod) -> Self {
        let policy = pod.spec.as_ref().and_then(|spec| spec.dns_policy.as_deref()).unwrap_or("ClusterFirst");
        Self {
            namespace: namespace(&pod.metadata),
            is_cluster_first: policy == "ClusterFirstWithHostNet"
                || (policy == "ClusterFirst" && !is_host_network(pod)),
            inherits: policy != "None",
            config: pod.spec.as_ref().and_then(|spec| spec.dns_config.clone()).unwrap_or_default(),
        }
    }

    /// Merges the pod's fields with the node's settings, as the kubelet does.
    pub(super) fn settings(&self, node: &DnsSettings) -> DnsSettings {
        let mut settings = if self.inherits { node.clone() } else { DnsSettings::default() };
        if self.is_cluster_first {
            let service_domain = format!("svc.{CLUSTER_DOMAIN}");
            settings.searches =
                vec![format!("{}.{service_domain}", self.namespace), service_domain, CLUSTER_DOMAIN.into()];
            settings.add_searches(&node.searches);
            settings.ndots = CLUSTER_NDOTS;
        }
        settings.add_searches(self.config.searches.iter().flatten());
        settings.pod_servers = self.config.nameservers.iter().flatten().filter_map(|ip| ip.parse().ok()).collect();
        if settings.pod_servers.is_empty() {
            settings.node_servers.extend(settings.fallback_server);
        }
        for option in self.config.options.iter().flatten() {
            settings.uses_tcp |= option.name.as_deref() == Some("use-vc");
            settings.skips_ipv6 |= option.name.as_deref() == Some("no-aaaa");
            if let (Some(name), Some(Ok(value))) = (&option.name, option.value.as_deref().map(str::parse)) {
                settings.set_option(name, value);
            }
        }
        settings
    }
}
