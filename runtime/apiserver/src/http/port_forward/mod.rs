//! The `portforward` subresource: validation of the request and selection of the transport.
//!
//! | Upgrade | Subprotocol | Clients | Modules |
//! |---|---|---|---|
//! | WebSocket | `SPDY/3.1+portforward.k8s.io` | kubectl 1.31 and newer | [`tunnel`], [`spdy`] |
//! | SPDY | `portforward.k8s.io` | Older kubectl | [`spdy`] |
//! | WebSocket | `v4.channel.k8s.io` | The Python client, kube-rs | [`channels`] |

mod channels;
mod relay;
mod spdy;
mod target;
mod tunnel;

use husk_api::view;
use hyper::Request;
use hyper::body::Incoming;
use serde_json::Value;
use tokio::sync::{Semaphore, SemaphorePermit};

use self::target::PodTarget;
use crate::http::api::Api;
use crate::http::container;
use crate::http::query::Query;
use crate::http::respond::Response;
use crate::http::route::Location;
use crate::http::upgrade::{self, Handshake};
use crate::status::ApiError;

const SPDY_PROTOCOL: &str = "portforward.k8s.io";
const TUNNEL_PROTOCOL: &str = "SPDY/3.1+portforward.k8s.io";
const CHANNEL_PROTOCOL: &str = "v4.channel.k8s.io";

/// Maximum number of sessions in the process. The limits of the listeners do not cover upgraded connections.
const MAX_SESSIONS: usize = 32;
/// Maximum number of forwarded connections in the process. Each buffers at most 64 KiB.
const MAX_CONNECTIONS: usize = 256;
/// Maximum number of forwarded connections in one session. With two channels each, channel numbers fit in a byte.
const MAX_SESSION_CONNECTIONS: usize = 128;

static SESSIONS: Semaphore = Semaphore::const_new(MAX_SESSIONS);
static CONNECTIONS: Semaphore = Semaphore::const_new(MAX_CONNECTIONS);

/// Handles a port-forward request by upgrading the connection.
pub(crate) async fn respond(
    api: &Api,
    location: &Location,
    query: &Query,
    request: &mut Request<Incoming>,
) -> Result<Response, ApiError> {
    let ports = ports(query, "ports")?;
    let pod = container::pod(api, location).await?;
    start(api, &pod, ports, request)
}

/// Upgrades the connection to a session for `pod`. Only the subprotocol `v4.channel.k8s.io` uses `ports`.
pub(crate) fn start(
    api: &Api,
    pod: &Value,
    ports: Vec<u16>,
    request: &mut Request<Incoming>,
) -> Result<Response, ApiError> {
    check_running(pod)?;
    let handshake = if upgrade::is_spdy(request) {
        Handshake::spdy(request, &[SPDY_PROTOCOL])?
    } else {
        Handshake::websocket(request, &[TUNNEL_PROTOCOL, CHANNEL_PROTOCOL])?
    };
    let protocol = handshake.protocol;
    // With SPDY, each stream specifies its port.
    let channel_count = if protocol == CHANNEL_PROTOCOL { ports.len() } else { 0 };
    if protocol == CHANNEL_PROTOCOL && ports.is_empty() {
        return Err(ApiError::bad_request("query parameter \"port\" is required"));
    }
    let permits = (
        reserve(&SESSIONS, 1, MAX_SESSIONS, "sessions")?,
        reserve(&CONNECTIONS, channel_count, MAX_CONNECTIONS, "connections")?,
    );
    let target = PodTarget::new(api, pod);
    upgrade::spawn(api, request, move |connection| async move {
        let (mut reader, mut writer) = tokio::io::split(connection);
        match protocol {
            SPDY_PROTOCOL => spdy::serve(&mut reader, &mut writer, target).await,
            TUNNEL_PROTOCOL => tunnel::serve(reader, writer, target).await,
            _ => channels::serve(reader, writer, target, &ports).await,
        }
        drop(permits);
    });
    Ok(handshake.response())
}

/// Takes `count` permits, or returns 429.
fn reserve(semaphore: &'static Semaphore, count: usize, limit: usize, noun: &str) -> Result<Permit, ApiError> {
    semaphore.try_acquire_many(count as u32).map_err(|_| {
        let message = format!("the node has reached its limit of {limit} port-forward {noun}; close some and retry");
        ApiError::new(429, "TooManyRequests", message)
    })
}

type Permit = SemaphorePermit<'static>;

/// Parses the ports in the parameter `name`, which may repeat and may contain comma-separated lists.
pub(crate) fn ports(query: &Query, name: &str) -> Result<Vec<u16>, ApiError> {
    let texts = query.all(name).flat_map(|list| list.split(','));
    let ports: Vec<u16> = texts.map(parse_port).collect::<Result<_, _>>().map_err(ApiError::bad_request)?;
    if ports.len() > MAX_SESSION_CONNECTIONS {
        let message =
            format!("query parameter {name} has more than {MAX_SESSION_CONNECTIONS} ports; use several requests");
        return Err(ApiError::bad_request(message));
    }
    Ok(ports)
}

fn parse_port(text: &str) -> Result<u16, String> {
    match text.parse() {
        Ok(0) => Err(format!("port {text:?} must be > 0")),
        Ok(port) => Ok(port),
        Err(error) => Err(format!("unable to parse {text:?} as a port: {error}")),
    }
}

fn check_running(pod: &Value) -> Result<(), ApiError> {
    if view::Pod::new(pod).spec().node_name().is_empty() {
        let name = view::meta(pod).name();
        return Err(ApiError::bad_request(format!("pod {name} does not have a host assigned")));
    }
    match view::Pod::new(pod).status().phase() {
        "Running" => Ok(()),
        phase => Err(ApiError::bad_request(format!(
            "unable to forward port because pod is not running. Current status={phase}"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exhausted_limit_returns_429() {
        static TWO: Semaphore = Semaphore::const_new(2);
        let held = reserve(&TWO, 2, 2, "sessions").expect("free permits");
        assert_eq!(reserve(&TWO, 1, 2, "sessions").expect_err("no permits").code, 429);
        assert!(reserve(&TWO, 0, 2, "sessions").is_ok());
        drop(held);
        assert!(reserve(&TWO, 1, 2, "sessions").is_ok());
    }
}
