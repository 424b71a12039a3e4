//! Queries to name servers. Pods with the same servers share a resolver and its cache.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::dns::DnsSettings;

/// Time for which the node's `resolv.conf` is not read again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The node's `resolv.conf`, which DHCP may rewrite at any time.
#[derive(Debug)]
pub(super) struct NodeSettings {
    path: Option<PathBuf>,
    cached: Mutex<Option<(Instant, Arc<DnsSettings>)>>,
}

impl NodeSettings {
    pub(super) fn new(path: Option<PathBuf>) -> Self {
        Self { path, cached: Mutex::default() }
    }

    pub(super) fn get(&self) -> Arc<DnsSettings> {
        let mut cached = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        cached.take_if(|(read_at, _)| read_at.elapsed() >= RELOAD_INTERVAL);
        let read = || self.path.as_deref().map(DnsSettings::read).unwrap_or_default();
        cached.get_or_insert_with(|| (Instant::now(), Arc::new(read()))).1.clone()
    }
}

/// The name servers of a pod, and its timing options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Upstream {
    pub(super) servers: Vec<SocketAddr>,
    pub(super) timeout: Duration,
    pub(super) attempts: usize,
}

/// The addresses of a name, IPv4 first, and none if it does not exist. The error describes a failure of the servers.
pub(super) type Answer = Result<Vec<IpAddr>, String>;

#[cfg(feature = "network")]
pub(super) use self::hickory::Resolvers;

#[cfg(feature = "network")]
mod hickory {
    use hickory_resolver::TokioResolver;
    use hickory_resolver::config::{
        LookupIpStrategy, NameServerConfig, ResolveHosts, ResolverConfig, ServerOrderingStrategy,
    };
    use hickory_resolver::net::runtime::TokioRuntimeProvider;
    use hickory_resolver::proto::rr::Name;

    use super::*;

    /// Maximum number of resolvers. The least recently used one is dropped first.
    const MAX_RESOLVERS: usize = 8;
    /// Maximum number of responses in a resolver's cache.
    const CACHE_ENTRIES: u64 = 256;
    /// Maximum time for which an address is cached.
    const MAX_TTL: Duration = Duration::from_secs(300);
    /// Maximum time for which the absence of a name is cached.
    const MAX_NEGATIVE_TTL: Duration = Duration::from_secs(30);
    /// Maximum number of addresses that a lookup returns.
    const MAX_ADDRESSES: usize = 64;

    #[derive(Debug, Default)]
    pub(in crate::net) struct Resolvers(Mutex<Vec<(Upstream, Arc<TokioResolver>)>>);

    impl Resolvers {
        /// Resolves an absolute name.
        pub(in crate::net) async fn query(&self, upstream: &Upstream, name: &str) -> Answer {
            // A search domain can make a name too long.
            let Ok(name) = Name::from_ascii(format!("{name}.")) else { return Ok(Vec::new()) };
            let mut addresses: Vec<IpAddr> = match self.resolver(upstream)?.lookup_ip(name).await {
                Ok(found) => found.iter().map(|ip| ip.to_canonical()).collect(),
                Err(error) if error.is_no_records_found() => Vec::new(),
                Err(error) => return Err(error.to_string()),
            };
            addresses.sort_by_key(IpAddr::is_ipv6);
            addresses.truncate(MAX_ADDRESSES);
            Ok(addresses)
        }

        fn resolver(&self, upstream: &Upstream) -> Result<Arc<TokioResolver>, String> {
            let mut resolvers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            let resolver = match resolvers.iter().position(|(known, _)| known == upstream) {
                Some(index) => resolvers.remove(index).1,
                None => Arc::new(build(upstream)?),
            };
            resolvers.truncate(MAX_RESOLVERS - 1);
            resolvers.insert(0, (upstream.clone(), resolver.clone()));
            Ok(resolver)
        }
    }

    fn build(upstream: &Upstream) -> Result<TokioResolver, String> {
        let server = |address: &SocketAddr| {
            let mut server = NameServerConfig::udp_and_tcp(address.ip());
            server.connections.iter_mut().for_each(|connection| connection.port = address.port());
            server
        };
        let config = ResolverConfig::from_name_servers(upstream.servers.iter().map(server).collect());
        let mut builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
        let options = builder.options_mut();
        options.timeout = upstream.timeout;
        // Hickory counts retries, and `resolv.conf` counts attempts.
        options.attempts = upstream.attempts - 1;
        options.ip_strategy = LookupIpStrategy::Ipv4AndIpv6;
        options.use_hosts_file = ResolveHosts::Never;
        options.cache_size = CACHE_ENTRIES;
        (options.positive_max_ttl, options.negative_max_ttl) = (Some(MAX_TTL), Some(MAX_NEGATIVE_TTL));
        options.server_ordering_strategy = ServerOrderingStrategy::UserProvidedOrder;
        options.num_concurrent_reqs = 1;
        options.os_port_selection = true;
        builder.build().map_err(|error| error.to_string())
    }
}

/// The stand-in for a build without a DNS client.
#[cfg(not(feature = "network"))]
#[derive(Debug, Default)]
pub(super) struct Resolvers(());

#[cfg(not(feature = "network"))]
impl Resolvers {
    pub(super) async fn query(&self, _: &Upstream, _: &str) -> Answer {
        Err("this agent was built without the feature `network`".into())
    }
}
