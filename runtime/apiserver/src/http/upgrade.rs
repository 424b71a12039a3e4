//! Upgrades of an HTTP connection to WebSocket or SPDY.

use hyper::body::Incoming;
use hyper::header::{
    CONNECTION, HeaderMap, HeaderName, HeaderValue, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
    SEC_WEBSOCKET_VERSION, UPGRADE,
};
use hyper::upgrade::Upgraded;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;

use crate::http::api::Api;
use crate::http::respond::{Payload, Response};
use crate::status::ApiError;
use crate::websocket;

const SPDY: &str = "SPDY/3.1";
/// Header that negotiates the subprotocol of a SPDY connection.
const STREAM_PROTOCOL: HeaderName = HeaderName::from_static("x-stream-protocol-version");

/// An upgraded connection.
pub(crate) type Connection = TokioIo<Upgraded>;

/// A validated upgrade request.
pub(crate) struct Handshake {
    /// The negotiated subprotocol.
    pub(crate) protocol: &'static str,
    /// Value of `Sec-WebSocket-Accept`, or `None` for SPDY.
    accept: Option<String>,
}

impl Handshake {
    /// Validates a WebSocket upgrade and selects the client's first subprotocol that is in `protocols`. The empty name
    /// in `protocols` accepts a client that requests no subprotocol.
    pub(crate) fn websocket(request: &Request<Incoming>, protocols: &[&'static str]) -> Result<Self, ApiError> {
        check_upgrade(request, "websocket")?;
        let key = values(request.headers(), SEC_WEBSOCKET_KEY).next().unwrap_or_default();
        if !contains(request, SEC_WEBSOCKET_VERSION, "13") || key.is_empty() {
            return Err(ApiError::bad_request("only WebSocket version 13 is supported"));
        }
        let mut offered: Vec<&str> =
            values(request.headers(), SEC_WEBSOCKET_PROTOCOL).filter(|name| !name.is_empty()).collect();
        if offered.is_empty() {
            offered.push("");
        }
        let protocol = offered.iter().find_map(|name| protocols.iter().find(|protocol| *protocol == name));
        let protocol = protocol.ok_or_else(|| {
            let named: Vec<&str> = protocols.iter().copied().filter(|name| !name.is_empty()).collect();
            ApiError::bad_request(format!("no requested subprotocol is supported; use one of {}", named.join(", ")))
        })?;
        Ok(Self { protocol, accept: Some(websocket::accept(key)) })
    }

    /// Validates a SPDY upgrade and selects the first of `protocols` that the client offers.
    pub(crate) fn spdy(request: &Request<Incoming>, protocols: &[&'static str]) -> Result<Self, ApiError> {
        check_upgrade(request, SPDY)?;
        let offered: Vec<&str> = values(request.headers(), STREAM_PROTOCOL).collect();
        if offered.is_empty() {
            return Err(ApiError::bad_request("unable to upgrade: X-Stream-Protocol-Version is required"));
        }
        let protocol = protocols.iter().find(|protocol| offered.contains(protocol)).ok_or_else(|| {
            let message = format!(
                "unable to upgrade: unable to negotiate protocol: client supports [{}], server accepts [{}]",
                offered.join(" "),
                protocols.join(" ")
            );
            ApiError::new(403, "Forbidden", message)
        })?;
        Ok(Self { protocol, accept: None })
    }

    /// Returns the 101 response.
    pub(crate) fn response(&self) -> Response {
        let mut response = Response::new(Payload::Whole(None));
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let headers = response.headers_mut();
        let (upgrade, protocol_header) =
            if self.accept.is_some() { ("websocket", SEC_WEBSOCKET_PROTOCOL) } else { (SPDY, STREAM_PROTOCOL) };
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(UPGRADE, HeaderValue::from_static(upgrade));
        if !self.protocol.is_empty() {
            headers.insert(protocol_header, HeaderValue::from_static(self.protocol));
        }
        if let Some(Ok(accept)) = self.accept.as_deref().map(HeaderValue::from_str) {
            headers.insert(SEC_WEBSOCKET_ACCEPT, accept);
        }
        response
    }
}

/// Returns whether the request is for an upgrade to SPDY.
pub(crate) fn is_spdy(request: &Request<Incoming>) -> bool {
    contains(request, UPGRADE, SPDY)
}

/// Returns whether the request is for an upgrade to WebSocket.
pub(crate) fn is_websocket(request: &Request<Incoming>) -> bool {
    check_upgrade(request, "websocket").is_ok()
}

/// Spawns a task that runs `session` on the upgraded connection, until it returns or the server shuts down.
pub(crate) fn spawn<F: Future<Output = ()> + Send>(
    api: &Api,
    request: &mut Request<Incoming>,
    session: impl FnOnce(Connection) -> F + Send + 'static,
) {
    let upgraded = hyper::upgrade::on(request);
    api.spawn(Box::pin(async move {
        match upgraded.await {
            Ok(connection) => session(TokioIo::new(connection)).await,
            Err(error) => tracing::debug!(%error, "the client disconnected before the upgrade"),
        }
    }));
}

fn check_upgrade(request: &Request<Incoming>, protocol: &str) -> Result<(), ApiError> {
    if contains(request, CONNECTION, "upgrade") && contains(request, UPGRADE, protocol) {
        Ok(())
    } else {
        Err(ApiError::bad_request("Upgrade request required"))
    }
}

fn contains(request: &Request<Incoming>, name: HeaderName, token: &str) -> bool {
    values(request.headers(), name).any(|value| value.eq_ignore_ascii_case(token))
}

/// Returns the comma-separated values of all headers with this name.
pub(super) fn values(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim)
}
