//! Queries to name servers. Pods that use the same server share its cache.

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

/// The name servers of a pod, and its options.
#[cfg_attr(not(feature = "network"), expect(dead_code))]
pub(super) struct Upstream {
    pub(super) servers: Vec<SocketAddr>,
    pub(super) timeout: Duration,
    pub(super) attempts: usize,
    pub(super) uses_tcp: bool,
    pub(super) skips_ipv6: bool,
}

/// A failure of all name servers.
#[derive(Debug, thiserror::Error)]
pub(super) enum QueryError {
    #[error("request timed out")]
    #[cfg_attr(not(feature = "network"), allow(dead_code))]
    Timeout,
    #[error("{0}")]
    Failed(String),
}

/// The addresses of a name, IPv4 first, and none if it does not exist.
pub(super) type Answer = Result<Vec<IpAddr>, QueryError>;

#[cfg(feature = "network")]
pub(super) use self::hickory::Resolvers;

#[cfg(feature = "network")]
mod hickory;
#[cfg(feature = "network")]
mod socket;

/// The stand-in for a build without a DNS client.
#[cfg(not(feature = "network"))]
#[derive(Debug, Default)]
pub(super) struct Resolvers(());

#[cfg(not(feature = "network"))]
impl Resolvers {
    pub(super) async fn query(&self, _: &Upstream, _: &str) -> Answer {
        Err(QueryError::Failed("this agent was built without the feature `network`".into()))
    }
}
