//! The gRPC health check, `grpc.health.v1.Health/Check`, as upstream's prober performs it.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use husk_core::backoff::GoDuration;
use husk_util::http_client;
use husk_util::http_client::{Stream, start_http2};
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper::header::{CONTENT_TYPE, USER_AGENT};
use hyper::{Request, Response};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::io::InspectReader;
use tonic::body::Body;
use tonic::{Code, Status};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use super::dial::{AddressMap, ConnectionError, Endpoint, dial};
use super::http::Caller;
use super::task_scope::TaskScope;
use super::url::parse;
use super::{ProbeFailure, tls};

/// Maximum size of a response. A real one is a few bytes long.
const MAX_RESPONSE: usize = 10 * 1024;
/// Delay before the first reconnection attempt. Later delays grow exponentially.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const BACKOFF_MULTIPLIER: f64 = 1.6;

/// The parameters of a health check.
#[derive(Clone, Debug)]
pub(super) struct Check<'a> {
    /// The service to check. An empty name means the whole server.
    pub(super) service: &'a str,
    /// The server's endpoint.
    pub(super) endpoint: Endpoint,
    /// Whether to use TLS. The certificate is not verified.
    pub(super) tls: bool,
}

/// The reason that a check returned no serving status.
enum CheckError {
    /// No HTTP/2 connection was established.
    NotConnected(ConnectionError),
    /// The connection was established, and the call failed with this status.
    Rpc(Status),
}

impl From<ConnectionError> for CheckError {
    fn from(error: ConnectionError) -> Self {
        Self::NotConnected(error)
    }
}

/// Checks whether a service is healthy. Failed connections are retried until the timeout.
pub(super) async fn check(
    check: Check<'_>,
    map_address: &impl AddressMap,
    timeout: Duration,
) -> Result<(), ProbeFailure> {
    let preface = Arc::new(AtomicBool::default());
    let attempts = async {
        let mut pause = INITIAL_BACKOFF;
        loop {
            match attempt(&check, map_address, timeout, &preface).await {
                Err(CheckError::NotConnected(error)) if !error.is_local_failure() => sleep(pause).await,
                response => return response,
            }
            pause = pause.mul_f64(BACKOFF_MULTIPLIER);
        }
    };
    let (endpoint, limit) = (&check.endpoint, GoDuration(timeout));
    Err(ProbeFailure::Failed(match timeout_at(Instant::now() + timeout, attempts).await {
        Ok(Ok(status)) if status == ServingStatus::Serving as i32 => return Ok(()),
        Ok(Ok(status)) => {
            let status = ServingStatus::try_from(status)
                .map_or_else(|_| status.to_string(), |status| status.as_str_name().to_owned());
            format!("service unhealthy (responded with {status:?})")
        }
        Ok(Err(CheckError::NotConnected(error))) => return Err(error.into()),
        Ok(Err(CheckError::Rpc(status))) => match status.code() {
            Code::Unimplemented => format!(
                "error: this server does not implement the grpc health protocol (grpc.health.v1.Health): {}",
                status.message()
            ),
            Code::DeadlineExceeded => format!("timeout: health rpc did not complete within {limit}"),
            code => {
                let message = status.message();
                format!("error: health rpc probe failed: rpc error: code = {} desc = {message}", name(code))
            }
        },
        Err(_) if preface.load(Ordering::Relaxed) => format!("timeout: health rpc did not complete within {limit}"),
        Err(_) => {
            format!("timeout: failed to connect service \"{endpoint}\" within {limit}: context deadline exceeded")
        }
    }))
}

/// Returns upstream's spelling of a status code.
fn name(code: Code) -> String {
    if code == Code::Cancelled { "Canceled".into() } else { format!("{code:?}") }
}

async fn attempt(
    check: &Check<'_>,
    map_address: &impl AddressMap,
    timeout: Duration,
    preface: &Arc<AtomicBool>,
) -> Result<i32, CheckError> {
    let tcp = dial(&check.endpoint, map_address).await?;
    if !check.tls {
        return call(Box::new(tcp), check, timeout, preface).await;
    }
    let stream = tls::connect(tcp, &check.endpoint.host, tls::GRPC).await?;
    if tls::negotiated(&stream) != Some(tls::H2) {
        return Err(ConnectionError::Tls("the server did not negotiate HTTP/2".into()).into());
    }
    call(Box::new(stream), check, timeout, preface).await
}

/// Sets `preface` if the server's first frame is `SETTINGS`. Only then does a gRPC client count as connected.
fn detect_preface(stream: Box<dyn Stream>, preface: Arc<AtomicBool>) -> Box<dyn Stream> {
    const TYPE_OFFSET: usize = 3;
    const SETTINGS: u8 = 4;

    let mut position = 0;
    Box::new(InspectReader::new(stream, move |bytes: &[u8]| {
        let kind = TYPE_OFFSET.checked_sub(position).and_then(|at| bytes.get(at));
        preface.fetch_or(kind == Some(&SETTINGS), Ordering::Relaxed);
        position += bytes.len();
    }))
}

async fn call(
    stream: Box<dyn Stream>,
    check: &Check<'_>,
    timeout: Duration,
    preface: &Arc<AtomicBool>,
) -> Result<i32, CheckError> {
    let tasks = TaskScope::default();
    let stream = detect_preface(stream, preface.clone());
    let handshake = start_http2(http2::Builder::new(tasks.spawner()), stream).await;
    let (sender, connection) = handshake.map_err(ConnectionError::from)?;
    tasks.drive(connection);
    let scheme = if check.tls { "https" } else { "http" };
    let origin = parse(scheme, &check.endpoint.to_string(), "").unwrap_or_default();
    let mut request = tonic::Request::new(HealthCheckRequest { service: check.service.to_owned() });
    request.set_timeout(timeout);
    let mut client = HealthClient::with_origin(Sender(sender), origin).max_decoding_message_size(MAX_RESPONSE);
    match client.check(request).await {
        Ok(response) => Ok(response.into_inner().status),
        Err(status) if preface.load(Ordering::Relaxed) => Err(CheckError::Rpc(status)),
        Err(status) => Err(ConnectionError::NotHttp2(status.message().to_owned()).into()),
    }
}

/// Adapts an HTTP/2 connection to the service interface of the gRPC client.
struct Sender(http2::SendRequest<http_client::Body>);

impl tower_service::Service<Request<Body>> for Sender {
    type Response = Response<Incoming>;
    type Error = Status;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Status>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Status>> {
        self.0.poll_ready(context).map_err(unavailable)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        request.headers_mut().insert(USER_AGENT, Caller::Probe.user_agent());
        let response = self.0.send_request(request.map(http_client::erase));
        Box::pin(async move { only_grpc(response.await.map_err(unavailable)?) })
    }
}

/// Passes a gRPC response through. For any other response, derives a gRPC status from the HTTP status.
fn only_grpc(response: Response<Incoming>) -> Result<Response<Incoming>, Status> {
    let kind = response.headers().get(CONTENT_TYPE).map(|kind| String::from_utf8_lossy(kind.as_bytes()));
    let why = match kind {
        Some(kind) if kind.starts_with("application/grpc") => return Ok(response),
        Some(kind) => format!("transport: received unexpected content-type {kind:?}"),
        None => "malformed header: missing HTTP content-type".into(),
    };
    let status = response.status();
    let code = match status.as_u16() {
        400 => Code::Internal,
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        404 => Code::Unimplemented,
        429 | 502..=504 => Code::Unavailable,
        _ => Code::Unknown,
    };
    let (number, reason) = (status.as_u16(), status.canonical_reason().unwrap_or_default());
    Err(Status::new(code, format!("unexpected HTTP status code received from server: {number} ({reason}); {why}")))
}

fn unavailable(error: hyper::Error) -> Status {
    Status::unavailable(ConnectionError::from(error).to_string())
}
