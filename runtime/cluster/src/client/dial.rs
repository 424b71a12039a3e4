//! Opens a TLS connection to the API server, directly or through an HTTP proxy.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use husk_util::proxy::{Proxy, ProxyRules, ProxySource};
use husk_util::{AddressBook, Tunnel, open_tunnel, with_message};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::transport::Transport;
use crate::{Credentials, Server, simulation};

/// Timeout for each step: the name lookup, the TCP handshake and the TLS handshake.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// The names of the protocols in ALPN.
pub(crate) const HTTP_1: &[u8] = b"http/1.1";
pub(super) const HTTP_2: &[u8] = b"h2";

/// An open TLS connection.
pub(crate) struct Dialed {
    pub(crate) stream: TlsStream<Transport>,
    pub(crate) peer: Peer,
    /// The duration of the TLS handshake.
    pub(super) round_trip: Duration,
}

/// The other end of a connection.
pub(crate) struct Peer {
    pub(super) server: Server,
    /// The socket address of the server or its proxy.
    address: String,
    /// Whether there is another server or address to try.
    pub(super) has_alternative: bool,
    book: AddressBook,
}

impl Peer {
    /// Makes the next dial prefer the other servers and addresses.
    pub(crate) fn record_failure(&self) {
        self.book.record_failure(&self.server.to_string());
        self.book.record_failure(&self.address);
    }

    pub(super) fn record_success(&self) {
        self.book.forget_failure(&self.server.to_string());
        self.book.forget_failure(&self.address);
    }
}

/// Records the failure of an attempt when it is dropped, so that a dial that runs out of time is continued by the next.
struct Attempt<'a> {
    book: &'a AddressBook,
    /// The URL or the socket address, until the attempt has succeeded.
    address: Option<String>,
}

impl Attempt<'_> {
    fn succeed(mut self) {
        self.address = None;
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        self.address.iter().for_each(|address| self.book.record_failure(address));
    }
}

impl Credentials {
    /// Opens a TLS connection for HTTP/1.1, which the API of an agent serves. The caller must send the token.
    pub async fn connect_http1(&self) -> io::Result<impl AsyncRead + AsyncWrite + Send + Unpin + use<>> {
        Ok(Dialer::new(self, HTTP_1, STEP_TIMEOUT)?.dial(self.servers()).await?.stream)
    }

    /// Returns the addresses of the API server, in the order of preference.
    pub(crate) fn servers(&self) -> Vec<Server> {
        let mut urls = self.uplink.addresses.servers();
        // Without verification, a server of the node's former cluster would be taken for the one that was named.
        urls.insert(if self.unverified { 0 } else { urls.len() }, self.server.to_string());
        urls.append(&mut self.uplink.addresses.fallbacks());

        let mut servers = Vec::new();
        for server in urls.iter().filter_map(|url| Server::parse(url).ok()) {
            if !servers.contains(&server) {
                servers.push(server);
            }
        }
        servers
    }
}

/// Tries each route to each address of each server, until a TLS handshake succeeds.
pub(crate) struct Dialer<'a> {
    credentials: &'a Credentials,
    connector: TlsConnector,
    protocol: &'static [u8],
    step_timeout: Duration,
}

impl<'a> Dialer<'a> {
    pub(crate) fn new(
        credentials: &'a Credentials,
        protocol: &'static [u8],
        step_timeout: Duration,
    ) -> io::Result<Self> {
        let mut config = credentials.tls_config().map_err(io::Error::other)?;
        config.alpn_protocols = vec![protocol.to_vec()];
        Ok(Self { credentials, connector: Arc::new(config).into(), protocol, step_timeout })
    }

    pub(crate) async fn dial(&self, servers: Vec<Server>) -> io::Result<Dialed> {
        let book = &self.credentials.uplink.addresses;
        let mut untried = servers.clone();
        let mut failure = no_address();

        while let Some(server) = book.take_next(&mut untried) {
            let attempt = Attempt { book, address: Some(server.to_string()) };
            match Box::pin(self.dial_server(&server)).await {
                Ok(mut dialed) => {
                    attempt.succeed();
                    dialed.peer.has_alternative |= servers.len() > 1;
                    return Ok(dialed);
                }
                Err(error) => failure = more_specific(failure, error),
            }
        }

        // The fault is probably in the node's own link, after whose return the usual order applies.
        servers.iter().for_each(|server| book.forget_failure(&server.to_string()));
        Err(failure)
    }

    async fn dial_server(&self, server: &Server) -> io::Result<Dialed> {
        let cause = match self.dial_route(server, Route::Configured).await {
            Err(cause) if uses_node_proxy(self.credentials, server) => cause,
            result => return result,
        };

        let proxy = if self.credentials.uplink.proxy.is_some() { "husk.network.httpsProxy" } else { "HTTPS_PROXY" };
        let direct = self.dial_route(server, Route::Direct).await;
        direct.map_err(|error| io::Error::new(error.kind(), format!("through {proxy}: {cause}; without it: {error}")))
    }

    async fn dial_route(&self, server: &Server, route: Route) -> io::Result<Dialed> {
        let book = &self.credentials.uplink.addresses;
        if let Some(simulation) = simulation::current() {
            let transport = timeout(self.step_timeout, simulation.connect()).await??;
            return self.shake_hands(server, transport, Duration::ZERO).await;
        }

        let mut hop = Hop::resolve(self.credentials, server, route, self.step_timeout).await?;
        let has_alternative = hop.addresses.len() > 1;
        let mut failure = no_address();

        while let Some(address) = book.take_next(&mut hop.addresses) {
            let attempt = Attempt { book, address: Some(address.to_string()) };
            let started = Instant::now();
            let result = match hop.connect(address).await.and_then(Transport::from_tcp) {
                Ok(transport) => self.shake_hands(server, transport, started.elapsed()).await,
                Err(error) => Err(error),
            };

            match result {
                Ok(mut dialed) => {
                    attempt.succeed();
                    dialed.peer.address = address.to_string();
                    dialed.peer.has_alternative = has_alternative;
                    return Ok(dialed);
                }
                Err(error) => failure = more_specific(failure, error),
            }
        }
        Err(failure)
    }

    /// Performs the TLS handshake, which may take three times as long as that of TCP.
    async fn shake_hands(&self, server: &Server, transport: Transport, tcp_time: Duration) -> io::Result<Dialed> {
        let name = self.credentials.server_name.as_ref().unwrap_or(&server.host).clone();
        let name = ServerName::try_from(name).map_err(|_| io::Error::other("tls-server-name is not a DNS name"))?;

        let started = Instant::now();
        let handshake = timeout(self.step_timeout.max(3 * tcp_time), self.connector.connect(name, transport));
        let stream = handshake.await.map_err(|_| timed_out("the TLS handshake"))??;
        if self.protocol == HTTP_2 && stream.get_ref().1.alpn_protocol() != Some(HTTP_2) {
            return Err(io::Error::other("it does not support HTTP/2; make any load balancer pass TLS through"));
        }

        let book = self.credentials.uplink.addresses.clone();
        let peer = Peer { server: server.clone(), address: String::new(), has_alternative: false, book };
        Ok(Dialed { stream, peer, round_trip: started.elapsed() })
    }
}

/// Chooses the error to report. One from TLS comes from a server that is reachable, and has a remedy.
fn more_specific(earlier: io::Error, later: io::Error) -> io::Error {
    if earlier.kind() == io::ErrorKind::InvalidData { earlier } else { later }
}

/// The way to a server.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Route {
    /// Through the proxy, if there is one.
    Configured,
    /// Without the node's proxy.
    Direct,
}

/// Returns whether [`Route::Direct`] is another route. A fallback uplink may not reach the proxy, and one that is meant for
/// guests may intercept TLS.
pub(crate) fn has_direct_route(credentials: &Credentials) -> bool {
    uses_node_proxy(credentials, &credentials.server)
}

fn uses_node_proxy(credentials: &Credentials, server: &Server) -> bool {
    credentials.proxy.is_none() && node_proxy(credentials, server).is_some()
}

/// Returns a TCP connection to the one server that the credentials name.
pub(crate) async fn dial_tcp(credentials: &Credentials, route: Route) -> io::Result<TcpStream> {
    let mut hop = Hop::resolve(credentials, &credentials.server, route, STEP_TIMEOUT).await?;
    let mut failure = no_address();

    while let Some(address) = credentials.uplink.addresses.take_next(&mut hop.addresses) {
        match hop.connect(address).await {
            Ok(stream) => return Ok(stream),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

fn node_proxy(Credentials { uplink, .. }: &Credentials, server: &Server) -> Option<Proxy> {
    let rules = match &uplink.proxy {
        Some(proxy) => ProxyRules::new("", &proxy.https, &proxy.no_proxy, ProxySource::Configuration),
        None if simulation::current().is_some() => return None,
        None => ProxyRules::from_env(),
    };
    rules.select(&server.to_string().parse().ok()?).cloned()
}

/// The host to which a TCP connection is opened: a server or its proxy.
struct Hop<'a> {
    addresses: Vec<SocketAddr>,
    /// The server behind the host, if the host is a proxy.
    target: Option<&'a Server>,
    /// The address of the host, if it is a proxy.
    proxy: Option<Server>,
    authorization: Option<Vec<u8>>,
    connect_timeout: Duration,
    step_timeout: Duration,
}

impl<'a> Hop<'a> {
    /// Looks up the host. The kubeconfig's proxy takes precedence over that of the node.
    async fn resolve(
        credentials: &Credentials,
        server: &'a Server,
        route: Route,
        step_timeout: Duration,
    ) -> io::Result<Self> {
        let of_node = node_proxy(credentials, server).filter(|_| route == Route::Configured);
        let (proxy, authorization) = match (&credentials.proxy, of_node) {
            (Some(proxy), _) => (Some(proxy.server.clone()), proxy.authorization().map(String::into_bytes)),
            (None, Some(proxy)) => {
                let address = Server::with_scheme(&proxy.uri().to_string(), "http", 80);
                let unsupported =
                    || io::Error::other(format!("proxy {proxy}: only an http:// proxy can reach a cluster"));
                let address = address.ok_or_else(unsupported)?;
                (Some(address), proxy.authorization().map(|value| value.as_bytes().to_vec()))
            }
            (None, None) => (None, None),
        };

        let host = proxy.as_ref().unwrap_or(server);
        let lookup = timeout(step_timeout, lookup_host((host.host.as_str(), host.port)));
        let found = lookup.await.unwrap_or_else(|_| Err(timed_out("the name lookup")));
        let addresses: Vec<_> = found.map_err(|error| name_proxy(proxy.as_ref(), error))?.collect();

        // An address that drops packets must leave time for the others, except in a dial that allows for a long queue.
        let shares = if step_timeout > STEP_TIMEOUT { 1 } else { addresses.len().clamp(1, 3) as u32 };
        let target = proxy.is_some().then_some(server);
        Ok(Self { addresses, target, proxy, authorization, connect_timeout: step_timeout / shares, step_timeout })
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
        self.open(address).await.map_err(|error| name_proxy(self.proxy.as_ref(), error))
    }

    async fn open(&self, address: SocketAddr) -> io::Result<TcpStream> {
        let connecting = timeout(self.connect_timeout, TcpStream::connect(address));
        let mut stream = connecting.await.map_err(|_| timed_out("the connection attempt"))??;
        stream.set_nodelay(true)?;

        if let Some(server) = self.target {
            let opening = timeout(self.step_timeout, tunnel(&mut stream, self.authorization.as_deref(), server));
            opening.await.map_err(|_| timed_out("the proxy"))??;
        }
        Ok(stream)
    }
}

/// Sends `CONNECT` and reads the response.
async fn tunnel(stream: &mut TcpStream, authorization: Option<&[u8]>, server: &Server) -> io::Result<()> {
    match open_tunnel(stream, &server.authority(), authorization).await? {
        Tunnel::Open => Ok(()),
        Tunnel::Refused(status) if status.is_empty() => Err(io::ErrorKind::UnexpectedEof.into()),
        Tunnel::Refused(status) => Err(io::Error::other(format!("the proxy responded with {status:?}"))),
    }
}

fn name_proxy(proxy: Option<&Server>, error: io::Error) -> io::Error {
    let Some(proxy) = proxy else { return error };
    let message = format!("proxy {}: {error}", proxy.authority());
    with_message(error, message)
}

fn no_address() -> io::Error {
    io::Error::other("the name has no address")
}

fn timed_out(step: &str) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("{step} timed out"))
}
