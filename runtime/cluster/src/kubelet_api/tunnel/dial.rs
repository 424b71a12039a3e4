//! Connects to a relay and requests a tunnel.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt as _;
use husk_util::http_client::{Body, Executor, start_http2};
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioTimer;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::{TlsConnector, rustls};

use crate::client::dial::{Route, dial_tcp, has_direct_route};
use crate::inbound::tls;
use crate::relay::protocol::{self, CONNECTION_WINDOW, STREAM_WINDOW, TUNNEL_PATH};
use crate::{CertificateInfo, Client, Credentials, KubeletApiConfig, KubeletEndpoint, Server};

/// Timeout for the handshakes and the response. It allows for a poor network and a slow CPU.
const OPEN_TIMEOUT: Duration = Duration::from_secs(45);
/// Interval of pings on an idle tunnel. They detect a dead connection and keep a NAT's mapping alive.
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// Interval of pings on a metered link. It is shorter than the four minutes after which some NATs drop a mapping.
const METERED_PING_INTERVAL: Duration = Duration::from_secs(180);
const PING_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum length of a relay's error message in the log.
const MAX_MESSAGE_LENGTH: usize = 512;

pub(super) type Sender = SendRequest<Body>;

/// An open tunnel. Dropping it makes the relay close the connection.
pub(super) struct Tunnel {
    pub(super) sender: Sender,
    pub(super) notices: Incoming,
    pub(super) endpoint: KubeletEndpoint,
}

/// The cause of a failed attempt, and the remedy if one is known.
pub(super) enum Failure {
    /// No TCP connection was established.
    Unreachable(String),
    /// A later step failed.
    Refused(String),
}

/// Opens a tunnel with the node's current certificate.
pub(super) async fn open(relay: &Server, config: &KubeletApiConfig, client: &Client) -> Result<Tunnel, Failure> {
    let credentials = credentials(relay, config, client).map_err(Failure::Unreachable)?;
    match open_by(Route::Configured, &credentials, config).await {
        Err(failure) if has_direct_route(&credentials) => {
            open_by(Route::Direct, &credentials, config).await.or(Err(failure))
        }
        result => result,
    }
}

async fn open_by(route: Route, credentials: &Credentials, config: &KubeletApiConfig) -> Result<Tunnel, Failure> {
    let tls = credentials.tls_config().map_err(|error| Failure::Unreachable(error.to_string()))?;
    let stream = dial_tcp(credentials, route).await.map_err(|error| {
        let route = if credentials.proxy.is_some() { " through the kubeconfig's proxy-url" } else { "" };
        Failure::Unreachable(format!("cannot connect: {error}; check that `husk relay` runs and can be reached{route}"))
    })?;
    let address = stream.peer_addr();
    let is_metered = config.metered || credentials.uplink.is_metered();
    let opened = timeout(OPEN_TIMEOUT, request(credentials, Arc::new(tls).into(), stream, is_metered)).await;
    if let (Err(_) | Ok(Err(_)), Ok(address)) = (&opened, address) {
        credentials.uplink.addresses.record_failure(&address.to_string());
    }
    opened.unwrap_or_else(|_| Err("the request for a tunnel timed out".into())).map_err(Failure::Refused)
}

/// Returns the node's certificate and proxy, with the address and the authorities of the relay.
fn credentials(relay: &Server, config: &KubeletApiConfig, client: &Client) -> Result<Credentials, String> {
    let mut credentials = Credentials::new(relay.clone(), tls::authorities(config.relay_ca_file.as_deref(), client)?);
    if let Some(own) = &*client.credentials().borrow() {
        (credentials.identity, credentials.proxy) = (own.identity.clone(), own.proxy.clone());
        credentials.uplink = own.uplink.clone();
        credentials.supervisor.clone_from(&own.supervisor);
    }
    if credentials.identity.is_none() {
        return Err("the node has no client certificate, which a relay requires".into());
    }
    Ok(credentials)
}

async fn request(
    credentials: &Credentials,
    connector: TlsConnector,
    stream: TcpStream,
    is_metered: bool,
) -> Result<Tunnel, String> {
    let relay = &credentials.server;
    let name = ServerName::try_from(relay.host.clone()).map_err(|error| error.to_string())?;
    let stream = connector.connect(name, stream).await.map_err(|error| {
        match error.get_ref().and_then(|error| error.downcast_ref()) {
            Some(error) if tls::is_version_1(error) => {
                format!("its certificate is not accepted: {}", tls::cause(error))
            }
            Some(error @ rustls::Error::InvalidCertificate(_)) => format!(
                "its certificate is not accepted: {}; it needs one for this address from the cluster's CA, or from \
                 the one in husk.cluster.relayCAFile",
                tls::cause(error)
            ),
            _ => format!("TLS handshake failed: {error}; check that this is the port of `husk relay`"),
        }
    })?;
    // The serving certificate of a node behind the relay is valid for the relay's address too.
    let presented = stream.get_ref().1.peer_certificates().and_then(|chain| CertificateInfo::parse(chain.first()?));
    let is_k3s = credentials.supervisor.is_some();
    if presented.is_none_or(|info| info.node_name().is_some() || (is_k3s && info.is_of_k3s_kubelet())) {
        return Err("the server presented the certificate of a node; give the relay a certificate of its own".into());
    }

    let mut builder = http2::Builder::new(Executor::default());
    builder
        .timer(TokioTimer::new())
        .keep_alive_interval(if is_metered { METERED_PING_INTERVAL } else { PING_INTERVAL })
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_send_buf_size(STREAM_WINDOW as usize);
    let (mut sender, connection) = start_http2(builder, Box::new(stream)).await.map_err(|error| describe(&error))?;
    tokio::spawn(connection);
    let request = Request::get(format!("{relay}{TUNNEL_PATH}")).body(Body::default());
    let response = sender.send_request(request.map_err(|error| error.to_string())?).await;
    let (head, mut body) = response.map_err(|error| describe(&error))?.into_parts();
    if head.status != StatusCode::OK {
        let text = body.frame().await.and_then(|frame| frame.ok()?.into_data().ok()).unwrap_or_default();
        let text = String::from_utf8_lossy(&text[..text.len().min(MAX_MESSAGE_LENGTH)]).replace(char::is_control, " ");
        return Err(format!("the tunnel was refused ({}): {text}", head.status));
    }
    let header = |name: &str| head.headers.get(name)?.to_str().ok();
    let address = header(protocol::ADDRESS).and_then(|text| text.parse().ok());
    match (address, header(protocol::PORT).and_then(|text| text.parse::<u16>().ok())) {
        (relay_address @ Some(_), Some(port @ 1..)) => {
            Ok(Tunnel { sender, notices: body, endpoint: KubeletEndpoint { relay_address, port } })
        }
        _ => Err("the response has no address and port; check that this is the port of `husk relay`".into()),
    }
}

/// Returns the message of an error together with that of its cause.
pub(super) fn describe(error: &hyper::Error) -> String {
    std::error::Error::source(error).map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"))
}
