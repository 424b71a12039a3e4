//! Name resolution for one pod: its hosts file, then the cluster domain and the name servers along the search path.

use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use husk_engine::net::{Addresses, LookupError, Network as _, Protocol, Resolution, Route};
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::Semaphore;

use crate::net::dns::{DNS_PORT, DnsSettings, PodDns};
use crate::net::names::{Record, in_cluster_domain};
use crate::net::node::NodeNetwork;
use crate::net::node_files::HostEntries;
use crate::net::resolver::{QueryError, Upstream};

/// Time after which a timeout ends the search path, which leaves only the name itself.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum number of a pod's lookups that query name servers at the same time.
const MAX_ACTIVE: usize = 8;
/// Maximum number of a pod's lookups that are active or waiting.
const MAX_PENDING: usize = 256;
/// Maximum length of a chain of ExternalName Services.
const MAX_ALIASES: usize = 8;

#[derive(Debug)]
pub(super) struct Names {
    node: NodeNetwork,
    /// The pod's key in the routing table.
    ip: Ipv4Addr,
    /// Whether the pod belongs to a cluster that the node has joined.
    is_replica: bool,
    hosts: HostEntries,
    dns: PodDns,
    active: Semaphore,
    pending: Arc<Semaphore>,
}

/// The result of trying one absolute name without a query.
enum Step {
    Found(Vec<IpAddr>),
    NotFound,
    /// The name servers must be asked for this name.
    Query(String),
}

impl Names {
    pub(super) fn new(node: NodeNetwork, pod: &Pod, ip: Ipv4Addr) -> Self {
        let hosts = HostEntries::new(pod, ip);
        let (active, pending) = (Semaphore::new(MAX_ACTIVE), Arc::new(Semaphore::new(MAX_PENDING)));
        let is_replica = husk_api::replica::is_replica_metadata(&pod.metadata);
        Self { node, ip, is_replica, hosts, dns: PodDns::new(pod), active, pending }
    }

    pub(super) fn resolve(self: &Arc<Self>, name: &str) -> Resolution {
        let name = name.to_ascii_lowercase();
        if let Some(addresses) = self.in_hosts(&name) {
            return Resolution::Ready(Ok(addresses));
        }
        if name.trim_end_matches('.').split('.').any(|label| label.is_empty() || label.len() > 63) {
            return Resolution::Ready(Err(LookupError::Invalid));
        }
        let settings = self.dns.settings(&self.node.0.dns.get());
        let mut steps: Vec<Step> = settings.candidates(&name).into_iter().map(|name| self.step(name)).collect();
        steps.retain(|step| !matches!(step, Step::NotFound));
        match steps.first_mut() {
            None => return Resolution::Ready(Err(LookupError::NotFound)),
            Some(Step::Found(addresses)) => return Resolution::Ready(Ok(std::mem::take(addresses))),
            Some(_) => {}
        }
        let Ok(permit) = self.pending.clone().try_acquire_owned() else {
            return Resolution::Ready(self.fail(&format!("{MAX_PENDING} lookups are pending; start fewer at a time")));
        };
        let this = self.clone();
        Resolution::Pending(Box::pin(async move {
            let _permit = permit;
            // This leaves time for the wait behind other lookups, a dead search domain, and the name itself.
            let limit = SEARCH_TIMEOUT + settings.time_per_name() * 3;
            let queries = tokio::time::timeout(limit, this.query(&settings, &name, steps)).await;
            queries.unwrap_or_else(|_| {
                this.fail(&format!("no response within {limit:?}; check the name servers and the link"))
            })
        }))
    }

    /// Returns whether a name is defined on this node.
    pub(super) fn is_local(&self, name: &str) -> bool {
        let name = name.to_ascii_lowercase();
        let is_defined = |name: String| {
            in_cluster_domain(&name)
                .is_some_and(|name| self.node.table().record(name, self.is_replica) != Record::Addresses(Vec::new()))
        };
        self.in_hosts(&name).is_some()
            || in_cluster_domain(name.trim_end_matches('.')).is_some()
            || self.dns.settings(&DnsSettings::default()).candidates(&name).into_iter().any(is_defined)
    }

    fn in_hosts(&self, name: &str) -> Option<Vec<IpAddr>> {
        let name = name.trim_end_matches('.');
        // RFC 6761 reserves all names under `localhost`.
        let name = if name.ends_with(".localhost") { "localhost" } else { name };
        let mut addresses: Vec<_> = self.hosts.iter().filter(|(host, _)| host == name).map(|(_, ip)| *ip).collect();
        addresses.sort_by_key(IpAddr::is_ipv6);
        addresses.dedup();
        Some(addresses).filter(|addresses| !addresses.is_empty())
    }

    /// Tries an absolute name in the cluster domain, following ExternalName Services.
    fn step(&self, mut name: String) -> Step {
        for _ in 0..MAX_ALIASES {
            let Some(relative) = in_cluster_domain(&name).filter(|_| self.dns.is_cluster_first) else {
                return name.parse().map_or(Step::Query(name), |ip| Step::Found(vec![ip]));
            };
            match self.node.table().record(relative, self.is_replica) {
                Record::Addresses(addresses) if addresses.is_empty() => break,
                Record::Addresses(addresses) => return Step::Found(addresses),
                Record::Alias(target) => name = target.trim_end_matches('.').to_ascii_lowercase(),
            }
        }
        Step::NotFound
    }

    async fn query(&self, settings: &DnsSettings, requested: &str, steps: Vec<Step>) -> Addresses {
        let upstream = self.upstream(settings);
        // The semaphore is never closed.
        let _permit = self.active.acquire().await;
        let started = tokio::time::Instant::now();
        let mut is_searching = true;
        let mut failure = None;
        let mut steps = VecDeque::from(steps);
        while let Some(step) = steps.pop_front() {
            match (step, &upstream) {
                (Step::Found(addresses), _) => return Ok(addresses),
                (Step::Query(name), _) if !is_searching && name != requested => {}
                (Step::Query(name), Some(upstream)) => match self.node.0.resolvers.query(upstream, &name).await {
                    Ok(addresses) if addresses.is_empty() => {}
                    Ok(addresses) => return Ok(addresses),
                    Err(error) => {
                        let is_dead_domain = matches!(error, QueryError::Timeout) && name != requested;
                        is_searching &= !is_dead_domain || started.elapsed() < SEARCH_TIMEOUT;
                        // As in glibc, the name itself is next, because the other domains may be just as slow.
                        let itself =
                            steps.iter().position(|step| matches!(step, Step::Query(name) if name == requested));
                        if let Some(step) = itself.filter(|_| is_dead_domain).and_then(|at| steps.remove(at)) {
                            steps.push_front(step);
                        }
                        failure = Some((upstream, error));
                    }
                },
                (Step::Query(_) | Step::NotFound, _) => {}
            }
        }
        let Some((upstream, error)) = failure else { return Err(LookupError::NotFound) };
        let servers: Vec<String> = upstream.servers.iter().map(|server| server.ip().to_string()).collect();
        self.fail(&format!("{}: {error}; check the name servers and the link", servers.join(", ")))
    }

    /// Returns the name servers that the pod may use. If there is none, an event states the reason.
    fn upstream(&self, settings: &DnsSettings) -> Option<Upstream> {
        let pod = self.node.pod(self.ip)?;
        let verdict = {
            let table = self.node.table();
            table.check_lookup(table.pods.get(&self.ip)?)
        };
        let mut servers = settings.node_servers.clone();
        match verdict {
            Err(denial) if !servers.is_empty() => {
                self.node.report(&denial);
                servers.clear();
            }
            _ if servers.is_empty() && settings.pod_servers.is_empty() => {
                let _ = self.fail("the node has no name server; add one to its resolv.conf, or set dnsConfig");
            }
            _ => {}
        }
        servers.extend(settings.pod_servers.iter().filter_map(|ip| {
            let is_localhost = ip.is_unspecified() || *ip == Ipv4Addr::LOCALHOST || (ip.is_ipv6() && ip.is_loopback());
            let ip = if is_localhost && !pod.is_host_network() { self.ip.into() } else { ip.to_canonical() };
            match pod.route(Protocol::Udp, 0, SocketAddr::new(ip, DNS_PORT)).ok()? {
                Route::Pod(port) => self.node.0.engine.locate(Protocol::Udp, port),
                Route::Host(address) => Some(address),
            }
        }));
        (!servers.is_empty()).then_some(Upstream {
            servers,
            timeout: settings.timeout,
            attempts: settings.attempts,
            uses_tcp: settings.uses_tcp,
            skips_ipv6: settings.skips_ipv6,
        })
    }

    /// Reports a failed lookup. `cause` ends with the remedy.
    fn fail(&self, cause: &str) -> Addresses {
        if let Some(pod) = self.node.pod(self.ip) {
            pod.warn("DNSLookupFailed", format_args!("cannot resolve external names: {cause}"));
        }
        Err(LookupError::Unavailable)
    }
}
