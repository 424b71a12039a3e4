//! Outgoing `wasi:http` requests. Each uses its own HTTP/1.1 connection.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt as _;
use husk_util::http_client::{erase, start_http1};
use hyper::header::PROXY_AUTHORIZATION;
use hyper::{Request, Response, Uri};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use wasmtime_wasi::runtime::AbortOnDropJoinHandle;
use wasmtime_wasi_http::p2::bindings::http::types::ErrorCode;
#[cfg(feature = "wasi-p3-runtime")]
use wasmtime_wasi_http::p3::bindings::http::types::ErrorCode as P3ErrorCode;
use wasmtime_wasi_http::{Error, RequestOptions, WasiBody, WasiHttpHooks};

use super::connect::{Connected, Connector};
use super::io::IdleTimeout;
use super::{BODY_CHUNK, MAX_HEAD};
use crate::host::net::http_client::proxy_rules;
use crate::host::net::{HttpClient, Interface, Proxies};
use crate::limits::account::{Account, Charge};
use crate::limits::scheduler::SchedEntity;

/// Maximum number of requests that a container may have in flight.
const MAX_REQUESTS: usize = 256;
/// Time for the lookup, the connection and the handshakes, unless the guest sets another.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// Time to wait for the response and for each part of its body, unless the guest sets another.
const READ_TIMEOUT: Duration = Duration::from_secs(600);
/// Memory for the headers, the body and the TLS state of a request, in bytes.
const REQUEST_BUFFERS: usize = 2 * MAX_HEAD + 2 * BODY_CHUNK;

/// The future that drives a connection while the guest reads the response's body.
type Driver = Box<dyn Future<Output = Result<(), Error>> + Send>;

/// Sends the requests of one container. Clones share its limits.
#[derive(Clone, Debug)]
pub(crate) struct Outbound(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    connector: Connector,
    memory: Arc<Account>,
    cpu: Arc<SchedEntity>,
    threads: tokio::runtime::Handle,
    requests: Arc<Semaphore>,
}

impl Outbound {
    pub(crate) fn new(
        client: HttpClient,
        interface: Arc<Interface>,
        memory: Arc<Account>,
        cpu: Arc<SchedEntity>,
        env: &[(String, String)],
        threads: tokio::runtime::Handle,
    ) -> Self {
        let variable = |name: &str| env.iter().find(|(known, _)| known == name).map(|(_, value)| value.clone());
        let connector = Connector { client, interface, own_proxies: proxy_rules(&Proxies::from_env(variable)) };
        Self(Arc::new(Shared { connector, memory, cpu, threads, requests: Arc::new(Semaphore::new(MAX_REQUESTS)) }))
    }

    /// Runs a part of a request on the container's CPU share, until the result is dropped.
    ///
    /// wasmtime-wasi-http would run it on a thread that has the credentials of the container's user. Any blocking thread
    /// started from there would inherit them.
    fn spawn<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Box<dyn Future<Output = Result<T, Error>> + Send> {
        let cpu = self.0.cpu.clone();
        let mut task = AbortOnDropJoinHandle::from(self.0.threads.spawn(async move { cpu.run(work).await }));
        // The inner handle does not panic if the engine has shut down.
        Box::new(async move { (&mut *task).await.unwrap_or(Err(Error::ConnectionTerminated)) })
    }

    /// Reserves a slot and memory for a request, until the result is dropped.
    fn admit(&self, request: &Request<WasiBody>) -> Result<impl Send + use<>, Error> {
        let interface = &self.0.connector.interface;
        if !interface.is_enabled {
            return Err(Error::HttpRequestDenied);
        }
        let reject = |cause: std::fmt::Arguments<'_>| {
            interface.network.warn("NetworkOverloaded", format_args!("rejecting outgoing HTTP requests: {cause}"));
            Error::ConnectionLimitReached
        };
        let slot = self.0.requests.clone().try_acquire_owned();
        let slot = slot.map_err(|_| reject(format_args!("{MAX_REQUESTS} are in flight; send fewer at a time")))?;
        let bytes = (REQUEST_BUFFERS + request.method().as_str().len()) as u64 + 2 * interface.socket_buffer;
        let mut charge = Charge::new(self.0.memory.clone());
        // Leave room for the guest to handle the error.
        if !self.0.memory.has_room(2 * bytes) || charge.set(bytes).is_err() {
            return Err(reject(format_args!("the memory limit is reached; raise it, or send fewer at a time")));
        }
        Ok((slot, charge))
    }

    async fn send(
        self,
        mut request: Request<WasiBody>,
        options: RequestOptions,
        reservation: impl Send + 'static,
    ) -> Result<(Response<WasiBody>, Driver), Error> {
        let connecting = self.0.connector.connect(request.uri());
        let connected = timeout(options.connect_timeout.unwrap_or(CONNECT_TIMEOUT), connecting).await;
        let Connected { stream, is_proxy, authorization } = connected.map_err(|_| Error::ConnectionTimeout)??;
        if let Some(credentials) = authorization {
            request.headers_mut().insert(PROXY_AUTHORIZATION, credentials);
        }
        if !is_proxy {
            *request.uri_mut() = request.uri().path_and_query().cloned().map(Uri::from).unwrap_or_default();
        }
        let mut builder = hyper::client::conn::http1::Builder::new();
        builder.max_buf_size(MAX_HEAD);
        let (mut sender, connection) = start_http1(builder, stream).await?;
        let mut connection = Some(connection);
        let exchange = async {
            let mut response = pin!(sender.send_request(request.map(erase)));
            if let Some(running) = &mut connection {
                tokio::select! {
                    biased;
                    response = &mut response => return response,
                    // The connection has passed its result on to the response.
                    _ = running => connection = None,
                }
            }
            response.await
        };
        let response = timeout(options.first_byte_timeout.unwrap_or(READ_TIMEOUT), exchange).await;
        let mut response = response.map_err(|_| Error::ConnectionReadTimeout)??;
        // After a 101, this would keep the socket open beyond its reservation.
        response.extensions_mut().remove::<hyper::upgrade::OnUpgrade>();

        let driver = self.spawn(async move {
            let _reservation = reservation;
            if let Some(connection) = connection {
                // The guest gets any error through the body.
                let _ = connection.await;
            }
            Ok(())
        });
        let idle = options.between_bytes_timeout.unwrap_or(READ_TIMEOUT);
        Ok((response.map(|body| IdleTimeout::new(body, idle).boxed_unsync()), driver))
    }
}

impl WasiHttpHooks for Outbound {
    fn send_request(
        &mut self,
        request: Request<WasiBody>,
        options: Option<RequestOptions>,
        _: Driver,
    ) -> Box<dyn Future<Output = Result<(Response<WasiBody>, Driver), Error>> + Send> {
        match self.admit(&request) {
            Ok(reservation) => self.spawn(self.clone().send(request, options.unwrap_or_default(), reservation)),
            Err(error) => Box::new(std::future::ready(Err(error))),
        }
    }

    fn p2_outgoing_body_chunk_size(&mut self) -> usize {
        BODY_CHUNK
    }

    #[cfg(feature = "wasi-p3-runtime")]
    fn p3_outgoing_body_chunk_size(&mut self) -> usize {
        BODY_CHUNK
    }

    #[cfg(feature = "wasi-p3-runtime")]
    fn p3_error_from_hyper(&mut self, error: &hyper::Error) -> P3ErrorCode {
        match self.p2_error_from_hyper(error) {
            ErrorCode::HttpResponseHeaderSectionSize(size) => P3ErrorCode::HttpResponseHeaderSectionSize(size),
            ErrorCode::HttpProtocolError => P3ErrorCode::HttpProtocolError,
            _ => P3ErrorCode::ConnectionTerminated,
        }
    }

    // The default logs a warning, with which a guest could flood the agent's log.
    fn p2_error_from_hyper(&mut self, error: &hyper::Error) -> ErrorCode {
        if error.is_parse_too_large() {
            ErrorCode::HttpResponseHeaderSectionSize(None)
        } else if error.is_parse() || error.is_user() {
            ErrorCode::HttpProtocolError
        } else {
            ErrorCode::ConnectionTerminated
        }
    }
}
