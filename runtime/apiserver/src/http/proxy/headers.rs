//! The headers that the proxy passes on.

use crate::http::upgrade::values;
use hyper::StatusCode;
use hyper::body::Incoming;
use hyper::header::{
    AUTHORIZATION, CONNECTION, CONTENT_LENGTH, COOKIE, EXPECT, HeaderMap, HeaderName, HeaderValue,
    SEC_WEBSOCKET_PROTOCOL, UPGRADE,
};

pub(super) const FORWARDED_URI: HeaderName = HeaderName::from_static("x-forwarded-uri");

/// The headers that concern only one connection, besides those that `Connection` names.
const HOP_BY_HOP: [&str; 9] = [
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
/// The prefix of the WebSocket subprotocol in which browsers send a bearer token.
const TOKEN_PROTOCOL: &str = "base64url.bearer.authorization.k8s.io.";

pub(super) fn is_upgrade(headers: &HeaderMap) -> bool {
    headers.contains_key(UPGRADE) && values(headers, CONNECTION).any(|value| value.eq_ignore_ascii_case("upgrade"))
}

/// Sets a header, or removes it if the value is empty or invalid.
pub(super) fn set(headers: &mut HeaderMap, name: HeaderName, value: &str) {
    match HeaderValue::from_str(value) {
        Ok(value) if !value.is_empty() => headers.insert(name, value),
        _ => headers.remove(name),
    };
}

fn end_to_end(headers: &HeaderMap, keeps_upgrade: bool) -> HeaderMap {
    let mut kept = headers.clone();
    for name in HOP_BY_HOP.into_iter().chain(values(headers, CONNECTION)) {
        kept.remove(name);
    }

    if let Some(protocol) = headers.get(UPGRADE).filter(|_| keeps_upgrade) {
        kept.insert(UPGRADE, protocol.clone());
        kept.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    }
    kept
}

/// Returns the headers of a client's request without its credentials, with which the pod could act as the client.
pub(super) fn for_pod(headers: &HeaderMap) -> HeaderMap {
    let mut kept = end_to_end(headers, is_upgrade(headers));
    let impersonation = headers.keys().filter(|name| name.as_str().starts_with("impersonate-"));
    for name in impersonation.chain([&AUTHORIZATION, &CONTENT_LENGTH, &EXPECT]) {
        kept.remove(name);
    }

    let protocols = values(headers, SEC_WEBSOCKET_PROTOCOL).filter(|protocol| !protocol.starts_with(TOKEN_PROTOCOL));
    set(&mut kept, SEC_WEBSOCKET_PROTOCOL, &protocols.collect::<Vec<_>>().join(", "));

    // HTTP/2 sends each cookie in a header of its own, which HTTP/1.1 does not allow.
    let cookies = headers.get_all(COOKIE).into_iter().filter_map(|cookie| cookie.to_str().ok());
    set(&mut kept, COOKIE, &cookies.collect::<Vec<_>>().join("; "));
    kept
}

/// Returns the headers of a pod's response.
pub(super) fn for_client(response: &hyper::Response<Incoming>) -> HeaderMap {
    end_to_end(response.headers(), response.status() == StatusCode::SWITCHING_PROTOCOLS)
}
