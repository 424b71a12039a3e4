//! The connection of one device to the relay: TLS, HTTP/2, authentication and the request that opens the tunnel.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use husk_apiserver::{Payload, Response};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio_rustls::rustls::pki_types::CertificateDer;

use super::protocol::{self, CONNECTION_WINDOW, MAX_CONNECTIONS, STREAM_WINDOW, TUNNEL_PATH};
use super::{Port, Shared, session};
use crate::inbound::pending::Ticket;
use crate::inbound::tls;

/// Interval of the relay's pings. They only clean up after devices that are gone; a device checks its tunnel itself.
const PING_INTERVAL: Duration = Duration::from_secs(15 * 60);
const PING_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum size of a request's headers.
const MAX_HEADERS: u32 = 4 << 10;

/// A request of the device, and the channel for its response. Dropping the channel resets the stream.
pub(super) type Exchange = (Request<Incoming>, oneshot::Sender<Response>);

/// An authenticated device.
struct Node {
    name: String,
    /// Time at which its certificate expires.
    expires: SystemTime,
}

/// Serves a device until its tunnel ends.
pub(super) async fn serve(relay: Arc<Shared>, stream: TcpStream, mut ticket: Ticket) {
    let from = ticket.from;
    let stream = tokio::select! {
        accepted = relay.tls.accept(stream) => match accepted {
            Ok(stream) => stream,
            Err(error) => return handshake_failed(&relay, from, &error),
        },
        () = ticket.revoked() => return,
    };
    let node = authenticate(&relay, stream.get_ref().1.peer_certificates().unwrap_or_default());
    let (sender, requests) = mpsc::channel::<Exchange>(1);
    let service = service_fn(move |request: Request<Incoming>| {
        let sender = sender.clone();
        async move {
            let (respond, response) = oneshot::channel();
            // If the tunnel has ended, `respond` is dropped with the error.
            drop(sender.send((request, respond)).await);
            response.await
        }
    });
    let connection = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        // An unauthenticated peer gets one stream, for the request that is refused.
        .max_concurrent_streams(if node.is_ok() { MAX_CONNECTIONS + 1 } else { 1 })
        .max_header_list_size(MAX_HEADERS)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_send_buf_size(STREAM_WINDOW as usize)
        .serve_connection(TokioIo::new(stream), service);
    let name = node.as_ref().ok().map(|node| node.name.clone());
    let cause = tokio::select! {
        result = connection => result.map_or_else(|error| error.to_string(), |()| session::DISCONNECTED.into()),
        cause = run(&relay, node, requests, ticket) => cause.into(),
    };
    if let Some(node) = name {
        tracing::info!(node, %from, "tunnel closed: {cause}");
    }
}

fn handshake_failed(relay: &Shared, from: IpAddr, error: &io::Error) {
    if let Some(message) = tls::rejected_client(error).filter(|_| relay.warnings.allow()) {
        tracing::warn!(%from, "refused a tunnel: {message}");
    } else {
        tracing::debug!(%from, %error, "TLS handshake failed");
    }
}

fn authenticate(relay: &Shared, chain: &[CertificateDer<'_>]) -> Result<Node, (StatusCode, String)> {
    let authorities = tls::read_authorities(&relay.config.client_ca_file);
    let verified = authorities.and_then(|authorities| tls::verify_client(chain, authorities, SystemTime::now()));
    let info = verified.map_err(|cause| {
        (StatusCode::UNAUTHORIZED, format!("{cause}; check the relay's --client-ca-file and its clock"))
    })?;
    let is_name = |name: &&str| (1..=253).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic());
    match info.node_name().filter(is_name) {
        Some(name) => Ok(Node { name: name.into(), expires: info.not_after }),
        None => {
            let remedy = "use a certificate with CN=system:node:NAME and O=system:nodes";
            Err((StatusCode::FORBIDDEN, format!("{:?} is not a node; {remedy}", info.common_name)))
        }
    }
}

/// Responds to the first request and, if that opens a tunnel, runs it. Returns the cause of its end.
async fn run(
    relay: &Arc<Shared>,
    node: Result<Node, (StatusCode, String)>,
    mut requests: mpsc::Receiver<Exchange>,
    mut ticket: Ticket,
) -> &'static str {
    let (from, is_node) = (ticket.from, node.is_ok());
    let (request, respond) = tokio::select! {
        Some(exchange) = requests.recv() => exchange,
        () = ticket.revoked() => return "the device sent no request",
    };
    let is_tunnel_request = request.method() == Method::GET && request.uri().path() == TUNNEL_PATH;
    let (node, port) = match open(relay, node, is_tunnel_request).await {
        Ok(opened) => opened,
        Err((status, message)) => {
            if is_node || relay.warnings.allow() {
                tracing::warn!(%from, "refused a tunnel: {message}");
            }
            let _ = respond.send(response(status, Payload::Whole(Some(message.into()))));
            // The device closes the connection when it has read the response.
            drop(requests);
            ticket.revoked().await;
            return "the request was refused";
        }
    };
    drop(ticket);
    let (notices, body) = mpsc::channel(MAX_CONNECTIONS as usize);
    let _ = respond.send(opened(relay.config.advertise_address, port.number, Payload::Stream(body)));
    tracing::info!(node = node.name, %from, port = port.number, "tunnel opened");
    let validity = node.expires.duration_since(SystemTime::now()).unwrap_or_default();
    let session = session::run(port, notices, requests, &relay.forwarded);
    tokio::time::timeout(validity, session).await.unwrap_or("the node's certificate has expired")
}

async fn open(
    relay: &Arc<Shared>,
    node: Result<Node, (StatusCode, String)>,
    is_tunnel_request: bool,
) -> Result<(Node, Port), (StatusCode, String)> {
    let node = node?;
    if !is_tunnel_request {
        return Err((StatusCode::NOT_FOUND, format!("this relay serves only GET {TUNNEL_PATH}; upgrade it")));
    }
    let (relay, name) = (relay.clone(), node.name.clone());
    let port = tokio::task::spawn_blocking(move || relay.open_port(&name)).await;
    let port = port.unwrap_or_else(|error| Err(error.to_string()));
    Ok((node, port.map_err(|message| (StatusCode::SERVICE_UNAVAILABLE, message))?))
}

fn opened(address: IpAddr, port: u16, body: Payload) -> Response {
    let mut response = response(StatusCode::OK, body);
    response.headers_mut().insert(protocol::PORT, port.into());
    // The text of an address is always a valid header value.
    if let Ok(address) = address.to_string().parse() {
        response.headers_mut().insert(protocol::ADDRESS, address);
    }
    response
}

pub(super) fn response(status: StatusCode, body: Payload) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response
}
