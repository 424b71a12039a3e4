//! The DNS client. Each name server has its own resolver, because Hickory's timeout covers a whole list of servers: a
//! server that hangs would leave no time for the next.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use hickory_resolver::Resolver;
use hickory_resolver::config::{LookupIpStrategy, NameServerConfig, ResolveHosts, ResolverConfig};
use hickory_resolver::net::runtime::{RuntimeProvider, TokioRuntimeProvider};
use hickory_resolver::proto::rr::Name;

use super::{Answer, Upstream};

/// Maximum number of servers with a cache. The least recently used one is dropped first.
const MAX_SERVERS: usize = 12;
/// Maximum number of responses in a server's cache.
const CACHE_ENTRIES: u64 = 256;
/// Maximum time for which an address is cached.
const MAX_TTL: Duration = Duration::from_secs(300);
/// Maximum time for which the absence of a name is cached.
const MAX_NEGATIVE_TTL: Duration = Duration::from_secs(30);
/// Time for which a server that has failed is tried last.
const PENALTY: Duration = Duration::from_secs(30);
/// Maximum number of addresses that a lookup returns.
const MAX_ADDRESSES: usize = 64;

#[derive(Debug, Default)]
pub(in crate::net) struct Resolvers(Mutex<Vec<Arc<Server>>>);

#[derive(Debug)]
struct Server {
    address: SocketAddr,
    timeout: Duration,
    resolver: Resolver<Connector>,
    failed_at: Mutex<Option<Instant>>,
}

impl Resolvers {
    /// Resolves an absolute name with the first server that responds.
    pub(in crate::net) async fn query(&self, upstream: &Upstream, name: &str) -> Answer {
        // A search domain can make a name too long.
        let Ok(name) = Name::from_ascii(format!("{name}.")) else { return Ok(Vec::new()) };
        let servers = upstream.servers.iter().map(|address| self.server(*address, upstream.timeout));
        let servers = servers.collect::<Result<Vec<_>, _>>()?;
        let (failing, working): (Vec<_>, Vec<_>) = servers.iter().partition(|server| server.has_failed_recently());
        let mut answer = Ok(Vec::new());
        for server in working.iter().chain(&failing).cycle().take(servers.len() * upstream.attempts) {
            answer = server.query(name.clone()).await;
            if answer.is_ok() {
                break;
            }
        }
        answer
    }

    fn server(&self, address: SocketAddr, timeout: Duration) -> Result<Arc<Server>, String> {
        let mut servers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let server = match servers.iter().position(|known| (known.address, known.timeout) == (address, timeout)) {
            Some(index) => servers.remove(index),
            None => Arc::new(Server::new(address, timeout)?),
        };
        servers.truncate(MAX_SERVERS - 1);
        servers.insert(0, server.clone());
        Ok(server)
    }
}

impl Server {
    fn new(address: SocketAddr, timeout: Duration) -> Result<Self, String> {
        let mut server = NameServerConfig::udp_and_tcp(address.ip());
        server.connections.iter_mut().for_each(|connection| connection.port = address.port());
        let config = ResolverConfig::from_name_servers(vec![server]);
        let mut builder = Resolver::builder_with_config(config, Connector { address, tokio: Default::default() });
        let options = builder.options_mut();
        (options.timeout, options.attempts) = (timeout, 0);
        options.ip_strategy = LookupIpStrategy::Ipv4AndIpv6;
        options.use_hosts_file = ResolveHosts::Never;
        options.cache_size = CACHE_ENTRIES;
        (options.positive_max_ttl, options.negative_max_ttl) = (Some(MAX_TTL), Some(MAX_NEGATIVE_TTL));
        options.os_port_selection = true;
        let resolver = builder.build().map_err(|error| error.to_string())?;
        Ok(Self { address, timeout, resolver, failed_at: Mutex::default() })
    }

    async fn query(&self, name: Name) -> Answer {
        let mut addresses: Vec<IpAddr> = match self.resolver.lookup_ip(name).await {
            Ok(found) => found.iter().map(|ip| ip.to_canonical()).collect(),
            Err(error) if error.is_no_records_found() => Vec::new(),
            Err(error) => {
                *self.failed_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
                return Err(error.to_string());
            }
        };
        addresses.truncate(MAX_ADDRESSES);
        let (v4, v6): (Vec<_>, Vec<_>) = addresses.into_iter().partition(IpAddr::is_ipv4);
        Ok([v4, v6].concat())
    }

    fn has_failed_recently(&self) -> bool {
        self.failed_at.lock().unwrap_or_else(PoisonError::into_inner).is_some_and(|at| at.elapsed() < PENALTY)
    }
}

/// Opens the sockets for one server. Hickory's configuration has no field for the zone of a link-local address.
#[derive(Clone)]
struct Connector {
    address: SocketAddr,
    tokio: TokioRuntimeProvider,
}

type Opening<T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send>>;

impl RuntimeProvider for Connector {
    type Handle = <TokioRuntimeProvider as RuntimeProvider>::Handle;
    type Timer = <TokioRuntimeProvider as RuntimeProvider>::Timer;
    type Udp = <TokioRuntimeProvider as RuntimeProvider>::Udp;
    type Tcp = <TokioRuntimeProvider as RuntimeProvider>::Tcp;

    fn create_handle(&self) -> Self::Handle {
        self.tokio.create_handle()
    }

    fn connect_tcp(&self, _: SocketAddr, local: Option<SocketAddr>, timeout: Option<Duration>) -> Opening<Self::Tcp> {
        self.tokio.connect_tcp(self.address, local, timeout)
    }

    fn bind_udp(&self, local: SocketAddr, _: SocketAddr) -> Opening<Self::Udp> {
        let (binding, address) = (self.tokio.bind_udp(local, self.address), self.address);
        Box::pin(async move {
            let socket = binding.await?;
            // Connecting binds the socket to the zone's interface, which then applies to every datagram.
            if matches!(address, SocketAddr::V6(address) if address.scope_id() != 0) {
                socket.connect(address).await?;
            }
            Ok(socket)
        })
    }
}
