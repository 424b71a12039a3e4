//! The HTTP/1.1 client of pulls, pushes, downloads and telemetry. Its callers set the deadlines and follow redirects.

mod connect;

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::BodyExt as _;
use husk_util::http_client::full;
use husk_util::proxy::ProxyRules;
use husk_util::{ReceiveWindow, task};
use hyper::body::{Body as _, Incoming};
use hyper::header::{ACCEPT, AUTHORIZATION, HOST, HeaderMap, HeaderValue, PROXY_AUTHORIZATION, USER_AGENT};
use hyper::{Method, Request, StatusCode, Uri};
use percent_encoding::percent_decode_str;
use tokio::task::AbortHandle;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use url::{Position, Url};

use self::connect::Connection;
use super::proxy::{self, ProxySettings};

/// Maximum number of redirects of one request.
pub(super) const MAX_REDIRECTS: usize = 10;
/// Time without a request after which connections are closed. A TLS handshake costs more than most documents.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// The failure of a request. It never contains the URL or a header, which may be secret.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    /// A URL or a chain of redirects is unusable, so a retry cannot help.
    #[error("{0}")]
    Invalid(String),
    #[error("cannot connect")]
    Connect(#[source] io::Error),
    #[error("the connection failed")]
    Transfer(#[from] hyper::Error),
    #[error("operation timed out")]
    TimedOut,
}

impl Error {
    pub(super) fn invalid(cause: impl ToString) -> Self {
        Self::Invalid(cause.to_string())
    }
}

/// A client that reuses its connections.
pub(super) struct Client {
    tls: TlsConnector,
    proxies: ProxyRules,
    pool: Arc<Mutex<Pool>>,
}

#[derive(Default)]
struct Pool {
    /// The open connections with their origins, including those that are still receiving a body.
    connections: Vec<(String, Connection)>,
    /// The task that empties the pool after [`IDLE_TIMEOUT`].
    expiry: Option<AbortHandle>,
}

impl Client {
    /// Returns a client that uses `proxy`, or else the proxy of the environment.
    pub(super) fn new(tls: ClientConfig, proxy: Option<&ProxySettings>) -> Result<Self, Error> {
        let proxies = proxy::rules(proxy).map_err(Error::invalid)?;
        Ok(Self { tls: Arc::new(tls).into(), proxies, pool: Arc::default() })
    }

    /// Returns the end of an error message about a URL, which names its proxy. It is empty for a direct connection.
    pub(super) fn proxy_note(&self, url: &Url) -> String {
        url[..Position::AfterPort].parse().map(|target| self.proxies.note(&target)).unwrap_or_default()
    }

    /// Sends a request and waits up to `timeout` for the headers of the response.
    pub(super) async fn send(
        &self,
        method: Method,
        url: &Url,
        headers: HeaderMap,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Response, Error> {
        let mut request = Request::new(body);
        *request.method_mut() = method;
        *request.headers_mut() = headers;

        // The box keeps the state of a TLS handshake out of every caller's future.
        let exchange = Box::pin(self.exchange(url.clone(), request));
        tokio::time::timeout(timeout, exchange).await.unwrap_or(Err(Error::TimedOut))
    }

    async fn exchange(&self, mut url: Url, mut request: Request<Bytes>) -> Result<Response, Error> {
        if !matches!(url.scheme(), "http" | "https") {
            return Err(Error::invalid("URL scheme is not allowed; use http:// or https://"));
        }

        let credentials = take_credentials(&mut url);
        let target: Uri = url[..Position::AfterQuery].parse().map_err(Error::invalid)?;
        let proxy = self.proxies.select(&target);

        // A proxy reads a request without TLS. Any other passes through a tunnel, and must not carry the proxy's password.
        let forwarder = proxy.filter(|_| url.scheme() == "http");
        let start = if forwarder.is_some() { Position::BeforeScheme } else { Position::BeforePath };
        *request.uri_mut() = url[start..Position::AfterQuery].parse().map_err(Error::invalid)?;

        for (name, default) in [
            (HOST, HeaderValue::from_str(&url[Position::BeforeHost..Position::AfterPort]).ok()),
            (ACCEPT, Some(HeaderValue::from_static("*/*"))),
            (USER_AGENT, Some(HeaderValue::from_static(husk_util::USER_AGENT))),
            (AUTHORIZATION, credentials),
            (PROXY_AUTHORIZATION, forwarder.and_then(|proxy| proxy.authorization().cloned())),
        ] {
            if let Some(value) = default.filter(|_| !request.headers().contains_key(&name)) {
                request.headers_mut().insert(name, value);
            }
        }

        // The tasks of the connections must first notice a dropped response, or that a server has closed its side.
        tokio::task::yield_now().await;

        let origin = &url[..Position::AfterPort];
        loop {
            let idle = self.take_idle(origin);
            let is_reused = idle.is_some();
            let mut connection = match idle {
                Some(connection) => connection,
                None => connect::open(&self.tls, &target, proxy).await.map_err(Error::Connect)?,
            };

            match connection.sender.send_request(request.clone().map(full)).await {
                Ok(message) => {
                    let ends = connection.ends;
                    self.keep(origin, connection);
                    return Ok(Response { url, message, ends });
                }
                // The connection was closed before the request was written.
                Err(error) if is_reused && error.is_canceled() => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn take_idle(&self, origin: &str) -> Option<Connection> {
        let connections = &mut lock(&self.pool).connections;
        connections.retain(|(_, connection)| !connection.sender.is_closed());

        let index = connections.iter().position(|(key, connection)| key == origin && connection.sender.is_ready())?;
        Some(connections.swap_remove(index).1)
    }

    fn keep(&self, origin: &str, connection: Connection) {
        let weak = Arc::downgrade(&self.pool);
        let expiry = task::spawn(async move {
            tokio::time::sleep(IDLE_TIMEOUT).await;
            if let Some(pool) = weak.upgrade() {
                // A connection that is receiving a body stays open until the body ends.
                lock(&pool).connections.clear();
            }
        });

        let mut pool = lock(&self.pool);
        pool.connections.push((origin.to_owned(), connection));
        if let Some(earlier) = pool.expiry.replace(expiry.abort_handle()) {
            earlier.abort();
        }
    }
}

fn lock(pool: &Mutex<Pool>) -> MutexGuard<'_, Pool> {
    pool.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Removes the user and the password from a URL, and returns them as an `Authorization` header.
pub(super) fn take_credentials(url: &mut Url) -> Option<HeaderValue> {
    if url.username().is_empty() && url.password().is_none() {
        return None;
    }

    let encoded = format!("{}:{}", url.username(), url.password().unwrap_or_default());
    url.set_username("").and(url.set_password(None)).ok()?;
    secret(&format!("Basic {}", STANDARD.encode(percent_decode_str(&encoded).collect::<Vec<u8>>())))
}

/// Returns a header value that is hidden in debug output.
pub(super) fn secret(text: &str) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_str(text).ok()?;
    value.set_sensitive(true);
    Some(value)
}

/// A response whose body is read on demand.
#[derive(Debug)]
pub(super) struct Response {
    url: Url,
    message: hyper::Response<Incoming>,
    ends: (SocketAddr, SocketAddr),
}

impl Response {
    /// Returns the URL of the request, without credentials.
    pub(super) fn url(&self) -> &Url {
        &self.url
    }

    pub(super) fn status(&self) -> StatusCode {
        self.message.status()
    }

    pub(super) fn headers(&self) -> &HeaderMap {
        self.message.headers()
    }

    /// Returns the number of unread bytes of the body, if the server has declared its length.
    pub(super) fn content_length(&self) -> Option<u64> {
        self.message.body().size_hint().exact()
    }

    /// Returns the limiter for the connection that carries the body.
    pub(super) fn receive_window(&self) -> ReceiveWindow {
        ReceiveWindow::new(Some(self.ends))
    }

    /// Waits up to `timeout` for the next chunk of the body. Returns `None` at its end.
    pub(super) async fn chunk(&mut self, timeout: Duration) -> Result<Option<Bytes>, Error> {
        let frame = tokio::time::timeout(timeout, self.message.body_mut().frame()).await.or(Err(Error::TimedOut))?;
        // A frame without data holds the trailers, which end the body.
        Ok(frame.transpose()?.and_then(|frame| frame.into_data().ok()))
    }
}
