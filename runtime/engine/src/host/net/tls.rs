//! TLS that the node originates for a guest's plain connections. `docs/guide/networking.md#tls` describes the behaviour.

mod credentials;
mod destinations;
mod failure;
mod session;

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::io::Errno;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, Notify};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::ClientConfig;
use wasmtime_wasi::runtime::AbortOnDropJoinHandle;

pub use self::credentials::TlsVolume;
#[cfg(feature = "network")]
pub(crate) use self::credentials::client_config;
use self::destinations::Destinations;
pub use self::destinations::{TlsCredentials, TlsDestination};
use self::failure::Failure;
pub(crate) use self::failure::Reporter;
pub(crate) use self::session::Session;
use super::{HttpClient, Network, Refused, Resolution};
use crate::limits::account::{Account, Charge};
use crate::limits::file_threads::FileThreads;
use crate::limits::scheduler::SchedEntity;

/// Memory for the records and the handshake messages of one connection, in bytes.
const SESSION_BYTES: u64 = 128 << 10;
/// Maximum duration of a handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(60);
/// Time after which a handshake that the guest abandons is reported as a timeout.
const SLOW_HANDSHAKE: Duration = Duration::from_secs(1);

/// The TLS client of a container whose pod declares TLS destinations.
#[derive(Debug)]
pub(crate) struct TlsClient {
    pub(crate) destinations: Destinations,
    network: Arc<dyn Network>,
    /// The source of the node's root certificates.
    http: HttpClient,
    /// The container's account.
    pub(crate) memory: Arc<Account>,
    cpu: Arc<SchedEntity>,
    threads: Handle,
    files: FileThreads,
    /// Admits one reader of credentials at a time, because files are charged only after they are read.
    loading: Arc<Mutex<()>>,
    /// Has a permit once the container has tried to connect to a destination.
    pub(crate) attempted: Notify,
}

/// A connection whose server is verified. In TLS 1.3, the server may still reject the client.
pub(crate) struct Secured<S> {
    pub(crate) stream: TlsStream<S>,
    pub(crate) reporter: Reporter,
    pub(crate) _charge: Charge,
}

impl TlsClient {
    /// Creates the client, or returns `None` if there are no destinations.
    pub(crate) fn new(
        destinations: Vec<TlsDestination>,
        network: Arc<dyn Network>,
        http: HttpClient,
        memory: Arc<Account>,
        cpu: Arc<SchedEntity>,
        threads: Handle,
        files: FileThreads,
    ) -> Option<Arc<Self>> {
        (!destinations.is_empty()).then(|| {
            let destinations = Destinations::new(destinations);
            let attempted = Notify::new();
            Arc::new(Self {
                destinations,
                network,
                http,
                memory,
                cpu,
                threads,
                files,
                loading: Arc::default(),
                attempted,
            })
        })
    }

    /// Resolves a name, and records the addresses if it is a declared host.
    pub(crate) fn resolve(self: &Arc<Self>, name: &str) -> Resolution {
        match self.network.resolve(name) {
            Resolution::Ready(found) => {
                self.record_lookup(name, found.as_deref().ok());
                Resolution::Ready(found)
            }
            Resolution::Pending(query) => {
                let this = self.clone();
                let name = name.to_owned();
                Resolution::Pending(Box::pin(async move {
                    let found = query.await;
                    this.record_lookup(&name, found.as_deref().ok());
                    found
                }))
            }
        }
    }

    fn record_lookup(&self, name: &str, found: Option<&[IpAddr]>) {
        match found {
            Some(addresses) => self.destinations.record(name, addresses),
            // The attempt to connect ends here.
            None if self.destinations.has_host(name) => self.attempted.notify_one(),
            None => {}
        }
    }

    /// Returns the declaration of exactly this host and port, for a request that uses HTTPS.
    #[cfg(feature = "network")]
    pub(crate) fn select_exact(&self, host: &str, port: u16) -> Option<Arc<TlsDestination>> {
        self.destinations.get(host, port).inspect(|_| self.attempted.notify_one())
    }

    /// Returns the declaration for a connection to a name or an address, or `None` if it stays plain.
    pub(crate) fn select(&self, host: &str, port: u16) -> Result<Option<Arc<TlsDestination>>, Refused> {
        let destination = self.destinations.select(host, port).map_err(|mismatch| {
            self.network.warn(failure::REASON, format_args!("{mismatch}"));
            Refused::Denied
        })?;
        Ok(destination.inspect(|_| self.attempted.notify_one()))
    }

    /// Completes a connection attempt and its handshake on the container's CPU share, until the result is dropped.
    pub(crate) fn start(
        self: Arc<Self>,
        destination: Arc<TlsDestination>,
        stream: TcpStream,
    ) -> AbortOnDropJoinHandle<io::Result<Session>> {
        let threads = self.threads.clone();
        let cpu = self.cpu.clone();
        let connecting = Box::pin(async move {
            stream.writable().await?;
            stream.take_error()?.map_or(Ok(()), Err)?;

            Ok(Session::new(self.secure(&destination, stream, &self.memory).await?, self.threads.clone()))
        });

        // The engine's own threads can read the volume, whatever the container's user is.
        threads.spawn(async move { cpu.run(connecting).await }).into()
    }

    /// Performs the handshake with the current credentials, and charges `memory`. A failure is reported as an event.
    pub(crate) async fn secure<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        destination: &Arc<TlsDestination>,
        stream: S,
        memory: &Arc<Account>,
    ) -> Result<Secured<S>, Errno> {
        let reporter = Reporter::new(self.network.clone(), destination.clone());
        let (config, charge) =
            self.load(destination.clone(), memory.clone()).await.map_err(|failure| reporter.report(&failure))?;

        let mut guard = TimeoutGuard { reporter: &reporter, started: Some(Instant::now()) };
        let handshake = TlsConnector::from(Arc::new(config)).connect(destination.host.clone(), stream);
        let result = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await.map_err(|_| Errno::TIMEDOUT)?;
        guard.started = None;
        drop(guard);

        let stream = result.map_err(|error| reporter.report(&Failure::from(&error)))?;
        Ok(Secured { stream, reporter, _charge: charge })
    }

    /// Reads the credentials, and charges the memory of a connection that uses them.
    async fn load(
        &self,
        destination: Arc<TlsDestination>,
        memory: Arc<Account>,
    ) -> Result<(ClientConfig, Charge), Failure> {
        let node = match destination.credentials {
            TlsCredentials::Volume(_) => None,
            TlsCredentials::NodeRoots(_) => Some(self.http.tls_config().await.map_err(Failure::Node)?),
        };

        let loading = self.loading.clone().lock_owned().await;
        let load = move || {
            let _loading = loading;
            let files = credentials::Files::read(&destination.credentials)?;

            // Leave room for the guest to handle the error.
            let bytes = SESSION_BYTES + files.size();
            let mut charge = Charge::new(memory.clone());
            if !memory.has_room(2 * bytes) || charge.set(bytes).is_err() {
                return Err(Failure::Memory);
            }

            let mut config = files.config(node.as_deref())?;
            config.alpn_protocols.clone_from(&destination.alpn);
            Ok((config, charge))
        };
        self.files.try_run(load).await.map_err(|error| Failure::Node(error.to_string()))?
    }
}

/// Reports a handshake that ends without a result. A guest's own timeout is usually shorter than the node's.
struct TimeoutGuard<'a> {
    reporter: &'a Reporter,
    started: Option<Instant>,
}

impl Drop for TimeoutGuard<'_> {
    fn drop(&mut self) {
        if self.started.is_some_and(|started| started.elapsed() >= SLOW_HANDSHAKE) {
            self.reporter.report(&Failure::Timeout);
        }
    }
}
