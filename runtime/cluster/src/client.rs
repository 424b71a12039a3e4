//! A thin client for the Kubernetes API: JSON over one HTTP/2 connection. Frequent responses may come in protobuf.

mod connection;
pub(crate) mod dial;
mod session;
mod tls;

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use flate2::read::GzDecoder;
use http_body_util::BodyExt as _;
use husk_apiserver::protobuf_response;
use husk_util::{http_client, idle, progress, read_limited};
use hyper::body::Incoming;
use hyper::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE, DATE, RETRY_AFTER, USER_AGENT};
use hyper::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::Instant;

use self::connection::Connection;
use self::session::Session;
use crate::kubeconfig::plugin;
use crate::{Credentials, Error, Server};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of a response, or of one event of a watch.
pub(crate) const MAX_BODY_BYTES: usize = 16 << 20;

/// Maximum number of ConfigMaps and Secrets that are watched. The others are polled, because the API server allows 100
/// streams on a connection, and the lease and the statuses need some of them.
pub(crate) const MAX_WATCHES: usize = 64;

const JSON: &str = "application/json";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
/// Values of the header `Accept`. Without its first entry, each has only JSON.
const COMPACT: &str = "application/vnd.kubernetes.protobuf,application/json";
const METADATA: &str = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,\
    application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json";

/// The format of a patch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Patch {
    /// A JSON merge patch (RFC 7386).
    Merge,
    /// A strategic merge patch, which merges lists by key.
    Strategic,
    /// A JSON patch (RFC 6902).
    Json,
}

/// A handle for requests to the API server. Clones share one connection, which is opened on demand.
///
/// The client never repeats a request. After a failed dial or a 429, requests fail at once until the delay in
/// [`Error::retry_after`] has passed. Outages and rejected credentials are logged here, once each.
#[derive(Clone)]
pub struct Client {
    session: Arc<Session>,
    timeout: Duration,
    accept: &'static str,
}

impl Client {
    /// Returns a client with fixed credentials.
    pub fn new(credentials: Credentials) -> Self {
        Self::from_session(Session::new(Some(credentials), false))
    }

    /// Returns a client that logs nothing.
    pub(crate) fn quiet(credentials: Credentials) -> Self {
        Self::from_session(Session::new(Some(credentials), true))
    }

    pub(crate) fn unjoined() -> Self {
        Self::from_session(Session::new(None, false))
    }

    fn from_session(session: Session) -> Self {
        Self { session: Arc::new(session), timeout: DEFAULT_TIMEOUT, accept: JSON }
    }

    /// Returns a clone whose requests fail when their response makes no progress for `timeout`. The default is 30 s.
    ///
    /// If the whole connection is silent as well, it is closed. The time to dial does not count.
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// Returns a clone that receives only the metadata of single objects, which saves traffic.
    pub fn metadata_only(&self) -> Self {
        Self { accept: METADATA, ..self.clone() }
    }

    /// Returns a clone that receives single objects and watch events in protobuf. It cannot read lists.
    pub(crate) fn compact(&self) -> Self {
        Self { accept: COMPACT, ..self.clone() }
    }

    /// Reads an object or a list. `path` includes the query.
    pub async fn get(&self, path: &str) -> Result<Value, Error> {
        self.call(Method::GET, path, None).await
    }

    /// Creates an object in the collection at `path`.
    pub async fn create(&self, path: &str, object: &Value) -> Result<Value, Error> {
        self.call(Method::POST, path, Some((JSON, object))).await
    }

    /// Replaces an object.
    pub async fn replace(&self, path: &str, object: &Value) -> Result<Value, Error> {
        self.call(Method::PUT, path, Some((JSON, object))).await
    }

    /// Patches an object.
    pub async fn patch(&self, path: &str, kind: Patch, patch: &Value) -> Result<Value, Error> {
        let content_type = match kind {
            Patch::Merge => "application/merge-patch+json",
            Patch::Strategic => "application/strategic-merge-patch+json",
            Patch::Json => "application/json-patch+json",
        };
        self.call(Method::PATCH, path, Some((content_type, patch))).await
    }

    /// Deletes an object with the given `DeleteOptions`.
    pub async fn delete(&self, path: &str, options: &Value) -> Result<Value, Error> {
        self.call(Method::DELETE, path, (!options.is_null()).then_some((JSON, options))).await
    }

    /// Waits until the node has credentials.
    pub async fn ready(&self) {
        // The sender lives as long as `self`.
        let _ = idle(self.credentials().wait_for(Option::is_some)).await;
    }

    /// Returns a receiver of the credentials, which change when the node joins, rotates its certificate or leaves.
    pub fn credentials(&self) -> watch::Receiver<Option<Arc<Credentials>>> {
        self.session.credentials.subscribe()
    }

    /// Returns a receiver of the number of connections that have been opened.
    pub fn connections(&self) -> watch::Receiver<u64> {
        self.session.connections.subscribe()
    }

    /// Returns the current time according to the server's last response, to within about a second.
    pub fn server_time(&self) -> Option<SystemTime> {
        self.session.server_time()
    }

    /// Returns the server of the open connection, once it has handled a request.
    pub fn server(&self) -> Option<Server> {
        self.session.server()
    }

    /// Returns the source address of the last connection.
    pub fn local_address(&self) -> Option<IpAddr> {
        self.session.local_address()
    }

    /// Closes the connection. The next request opens another.
    pub fn disconnect(&self) {
        self.session.disconnect();
    }

    /// Returns the server's time if it is known, and the local time otherwise.
    pub(crate) fn now(&self) -> SystemTime {
        self.server_time().unwrap_or_else(SystemTime::now)
    }

    pub(crate) fn set_credentials(&self, credentials: Option<Credentials>) {
        self.session.set_credentials(credentials);
    }

    pub(crate) fn rejected(&self) -> watch::Receiver<bool> {
        self.session.rejected.subscribe()
    }

    /// Performs a request. The future is boxed, so that the futures of the many callers stay small.
    async fn call(&self, method: Method, path: &str, body: Option<(&str, &Value)>) -> Result<Value, Error> {
        Box::pin(async { self.json(self.send(method, path, body).await?).await }).await
    }

    /// Sends a request, and returns the unread body of a successful response.
    pub(crate) async fn send(&self, method: Method, path: &str, body: Option<(&str, &Value)>) -> Result<Body, Error> {
        // Each attempt counts as progress, because being offline is not a stall.
        progress();
        self.session.check_throttle(path)?;
        let connection = self.session.connection().await?;
        connection.refresh_token().await?;

        let accept = match self.accept.split_once(',') {
            Some((_, json)) if connection.needs_json.load(Ordering::Relaxed) => json,
            _ => self.accept,
        };
        // A read is not timed, because a watcher may leave it unpolled.
        let started = (method != Method::GET).then(Instant::now);
        let request = connection.request(path).method(method).header(ACCEPT, accept);
        // The events of a watch are read as they arrive.
        let request = if path.contains("watch=true") { request } else { request.header(ACCEPT_ENCODING, "gzip") };
        let request = request.header(USER_AGENT, concat!("husk/", env!("CARGO_PKG_VERSION")));
        let request = match body {
            Some((kind, value)) => request.header(CONTENT_TYPE, kind).body(http_client::full(value.to_string().into())),
            None => request.body(http_client::Body::default()),
        };
        let request = request.map_err(|error| Error::Invalid(format!("cannot request {path:?}: {error}")))?;
        let response = connection.within(self.timeout, connection.send(request)).await;
        let response =
            response.ok_or_else(|| self.timed_out(&connection))?.map_err(|error| lost(&connection, &error))?;
        if let Some(started) = started {
            connection.record_round_trip(started.elapsed());
        }

        let (head, incoming) = response.into_parts();
        // One of several servers may have an outdated client CA.
        let is_rejected = head.status == StatusCode::UNAUTHORIZED && connection.peer.has_alternative;
        match is_rejected || head.status.is_server_error() {
            true => connection.record_failure(),
            false => connection.record_success(),
        }

        let header = |name| head.headers.get::<hyper::header::HeaderName>(name)?.to_str().ok();
        let date = header(DATE).and_then(|text| httpdate::parse_http_date(text).ok());
        let retry_after = header(RETRY_AFTER).and_then(|text| match text.parse() {
            Ok(seconds) => Some(Duration::from_secs(seconds)),
            Err(_) => httpdate::parse_http_date(text).ok()?.duration_since(date?).ok(),
        });
        let is_gzip = header(CONTENT_ENCODING) == Some("gzip");
        let is_protobuf = header(CONTENT_TYPE).is_some_and(|kind| kind.starts_with(PROTOBUF));
        let body = Body { incoming, connection: Arc::clone(&connection), is_gzip, is_protobuf };
        if head.status.is_success() {
            self.session.observe(&connection, path, date, None);
            return Ok(body);
        }
        let bytes = self.bytes(body).await.unwrap_or_default();
        let status = if is_protobuf { protobuf_response(&bytes) } else { serde_json::from_slice(&bytes).ok() };
        let status = status.filter(|status| status["kind"] == "Status");
        // A kubelet reports its errors in plain text.
        let text = str::from_utf8(&bytes).ok().filter(|text| path.contains("/proxy/") && !text.trim().is_empty());
        let status =
            status.unwrap_or_else(|| json!({"message": text.map(str::trim).or(head.status.canonical_reason())}));
        if head.status == StatusCode::UNAUTHORIZED {
            connection.credentials.plugin.iter().for_each(plugin::Plugin::forget);
        }
        let error = Error::from_status(head.status.as_u16(), &status, retry_after);
        self.session.observe(&connection, path, date, Some(&error));
        Err(error)
    }

    /// Reads and parses a whole body.
    pub(crate) async fn json(&self, body: Body) -> Result<Value, Error> {
        let protobuf_source = body.is_protobuf.then(|| Arc::clone(&body.connection));
        let bytes = self.bytes(body).await?;
        if let Some(connection) = protobuf_source {
            return protobuf_response(&bytes).ok_or_else(|| fall_back_to_json(&connection));
        }

        let object = husk_api::deep_json::parse(&bytes).ok().filter(Value::is_object);
        object.ok_or_else(|| Error::Invalid("the response is not a JSON object; check the server's address".into()))
    }

    async fn bytes(&self, mut body: Body) -> Result<Vec<u8>, Error> {
        let (connection, mut bytes) = (Arc::clone(&body.connection), Vec::new());
        loop {
            match connection.within(self.timeout, body.chunk()).await.ok_or_else(|| self.timed_out(&connection))?? {
                Some(chunk) if bytes.len() + chunk.len() > MAX_BODY_BYTES => return Err(too_large()),
                Some(chunk) => bytes.extend_from_slice(&chunk),
                None if body.is_gzip => return gunzip(&bytes),
                None => return Ok(bytes),
            }
        }
    }

    fn timed_out(&self, connection: &Connection) -> Error {
        connection.record_timeout();
        if connection.is_closed() {
            self.session.report_silence(connection);
        }
        Error::unreachable(format!("{} did not respond in time", connection.peer.server))
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}

/// The body of a response.
pub(crate) struct Body {
    incoming: Incoming,
    connection: Arc<Connection>,
    is_gzip: bool,
    pub(crate) is_protobuf: bool,
}

impl Body {
    /// Returns the number of the connection that carries the response.
    pub(crate) fn connection(&self) -> u64 {
        self.connection.number
    }

    /// Returns the error for protobuf that cannot be decoded.
    pub(crate) fn undecodable(&self) -> Error {
        fall_back_to_json(&self.connection)
    }

    /// Returns the next part, or `None` at the end.
    pub(crate) async fn chunk(&mut self) -> Result<Option<Bytes>, Error> {
        let frame = self.incoming.frame().await.transpose().map_err(|error| lost(&self.connection, &error))?;
        progress();
        Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
    }
}

/// Returns the body of a successful response that is not JSON.
pub async fn get_bytes(client: &Client, path: &str) -> Result<Vec<u8>, Error> {
    client.bytes(client.send(Method::GET, path, None).await?).await
}

/// Sends a server-side apply. The query of `path` must name the field manager.
pub async fn apply(client: &Client, path: &str, object: &Value) -> Result<Value, Error> {
    client.call(Method::PATCH, path, Some(("application/apply-patch+yaml", object))).await
}

fn gunzip(bytes: &[u8]) -> Result<Vec<u8>, Error> {
    let decoded = read_limited(GzDecoder::new(bytes), MAX_BODY_BYTES as u64);
    decoded.map_err(|error| Error::Invalid(format!("cannot decompress the response: {error}")))
}

/// Ends the use of protobuf on a connection, and returns an error that makes the caller retry.
fn fall_back_to_json(connection: &Connection) -> Error {
    connection.needs_json.store(true, Ordering::Relaxed);
    Error::unreachable(format!("the protobuf of {} cannot be decoded; retrying with JSON", connection.peer.server))
}

fn lost(connection: &Connection, error: &hyper::Error) -> Error {
    connection.record_interruption();
    Error::unreachable(format!("the request to {} was interrupted: {error}", connection.peer.server))
}

pub(crate) fn too_large() -> Error {
    Error::Invalid(format!("the response is larger than {} MiB", MAX_BODY_BYTES >> 20))
}

/// Percent-encodes a path segment or the value of a query parameter.
pub fn encode(text: &str) -> String {
    husk_util::percent_encode(text)
}
