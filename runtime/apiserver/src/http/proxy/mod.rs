//! The `proxy` subresource of pods and Services, which forwards an HTTP request to a pod.
//!
//! It reaches only ports on which the pod itself listens, except those that are bound to localhost only.

mod headers;
mod redirects;
pub(crate) mod scrape;
mod target;
mod tls;
mod tunnel;

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use husk_util::http_client::{Stream, erase, start_http1};
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::http1;
use hyper::header::{CONTENT_SECURITY_POLICY, HOST, HeaderValue, LOCATION};
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio::task::JoinSet;
use tokio::time::timeout;

use self::target::{Scheme, Target};
use crate::http::api::Api;
use crate::http::body::Body;
use crate::http::respond::{Payload, Response};
use crate::http::route::Location;
use crate::http::serve::Completion;
use crate::http::upgrade;
use crate::status::ApiError;

/// Maximum number of requests that are being forwarded.
const MAX_REQUESTS: usize = 64;
/// Maximum size of the head of a pod's response, and of one part of its body.
const MAX_BUFFER: usize = 64 << 10;
/// Timeout for connecting to the pod and receiving the head of its response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// Time without data after which a response or an upgraded connection is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// Number of segments in `/api/v1/namespaces/NAMESPACE/pods/NAME/proxy`.
const PREFIX_SEGMENTS: usize = 7;

static REQUESTS: Semaphore = Semaphore::const_new(MAX_REQUESTS);

/// The extension of a response that comes from a pod.
#[derive(Clone, Copy)]
pub(crate) struct FromPod;

/// Forwards a request, and returns the pod's response.
pub(crate) async fn respond(
    api: &Api,
    location: &Location,
    request: &mut Request<Incoming>,
) -> Result<Response, ApiError> {
    if !matches!(request.method().as_str(), "GET" | "HEAD" | "OPTIONS" | "POST" | "PUT" | "PATCH" | "DELETE") {
        return Err(ApiError::method_not_allowed());
    }
    let target = Target::resolve(api, location).await?;

    let uri = request.uri().clone();
    let (prefix, path) = split_path(uri.path());
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    if path.is_empty() && matches!(*request.method(), Method::GET | Method::HEAD) {
        // Relative links work only below the slash.
        return Ok(redirect(&format!("{prefix}/{query}")));
    }

    let permit = REQUESTS.try_acquire().map_err(|_| {
        let message =
            format!("the node has reached its limit of {MAX_REQUESTS} proxied requests; close some and retry");
        ApiError::new(429, "TooManyRequests", message)
    })?;
    let outgoing = Request::builder().method(request.method()).uri(format!("/{}{query}", path.get(1..).unwrap_or("")));
    let body = Full::new(Body::read(None, request.body_mut()).await?.bytes);
    let mut outgoing = outgoing.body(body).map_err(|error| ApiError::bad_request(error.to_string()))?;
    *outgoing.headers_mut() = headers::for_pod(request.headers());
    headers::set(outgoing.headers_mut(), HOST, &target.authority());
    headers::set(outgoing.headers_mut(), headers::FORWARDED_URI, uri.path());

    let mut connection = JoinSet::new();
    let sent = timeout(RESPONSE_TIMEOUT, send(api, &target, outgoing, &mut connection)).await;
    let mut incoming = sent.unwrap_or_else(|_| Err("the pod did not respond in time".into())).map_err(unreachable)?;

    let mut response = Response::new(Payload::Whole(None));
    *response.status_mut() = incoming.status();
    *response.headers_mut() = headers::for_client(&incoming);
    if let Some(value) = incoming.headers().get(LOCATION) {
        let destination = String::from_utf8_lossy(value.as_bytes());
        match redirects::confine(&destination, &target.authority(), &prefix, path) {
            Some(confined) => headers::set(response.headers_mut(), LOCATION, &confined),
            None if incoming.status().is_redirection() => return Err(foreign_redirect(&destination)),
            None => {}
        }
    }
    // A page with the API's origin could use the API as the client, or read the token of the status page.
    let policy = HeaderValue::from_static("sandbox allow-forms allow-scripts");
    response.headers_mut().append(CONTENT_SECURITY_POLICY, policy);
    response.extensions_mut().insert(FromPod);

    if incoming.status() == StatusCode::SWITCHING_PROTOCOLS {
        if !headers::is_upgrade(request.headers()) {
            return Err(unreachable("the pod switched protocols without a request to do so".into()));
        }
        let pod = hyper::upgrade::on(&mut incoming).await.map_err(|error| unreachable(error.to_string()))?;
        upgrade::spawn(api, request, move |client| async move {
            tunnel::run(client, TokioIo::new(pod)).await;
            drop(permit);
        });
    } else if !incoming.body().is_end_stream() {
        relay(api, incoming.into_body(), &mut response, (connection, permit));
    }
    Ok(response)
}

fn foreign_redirect(destination: &str) -> ApiError {
    let message = format!(
        "the pod redirects to {destination:?}, which is outside the proxy's path; use `kubectl port-forward` to follow it"
    );
    ApiError::new(502, "InternalError", message)
}

fn unreachable(cause: String) -> ApiError {
    ApiError::new(503, "ServiceUnavailable", format!("error trying to reach service: {cause}"))
}

/// Splits a path into the part up to `proxy`, without empty segments, and the rest, which stays percent-encoded.
fn split_path(path: &str) -> (String, &str) {
    let mut prefix = String::new();
    let mut rest = path;
    for _ in 0..PREFIX_SEGMENTS {
        let start = rest.trim_start_matches('/');
        let (segment, after) = start.split_at(start.find('/').unwrap_or(start.len()));
        prefix = format!("{prefix}/{segment}");
        rest = after;
    }
    (prefix, rest)
}

fn redirect(location: &str) -> Response {
    let mut response = Response::new(Payload::Whole(None));
    *response.status_mut() = StatusCode::MOVED_PERMANENTLY;
    response.headers_mut().extend(HeaderValue::from_str(location).ok().map(|value| (LOCATION, value)));
    response
}

/// Sends a request on a new connection, which a task in `connection` drives. The error is the cause of the failure.
async fn send(
    api: &Api,
    target: &Target,
    request: Request<Full<Bytes>>,
    connection: &mut JoinSet<()>,
) -> Result<hyper::Response<Incoming>, String> {
    let socket = api.backend().dial(&target.pod, target.port).await.map_err(|error| error.message)?;
    let stream: Box<dyn Stream> = match target.scheme {
        Scheme::Http => Box::new(socket),
        Scheme::Https => Box::new(tls::connect(socket).await.map_err(|error| error.to_string())?),
    };

    let mut builder = http1::Builder::new();
    builder.max_buf_size(MAX_BUFFER);
    let (mut sender, driver) = start_http1(builder, stream).await.map_err(|error| error.to_string())?;
    // An error of the connection is also that of the response or of its body.
    connection.spawn(async move { drop(driver.await) });
    sender.send_request(request.map(erase)).await.map_err(|error| error.to_string())
}

/// Streams the pod's body into a response. `held` is dropped when either side ends or is idle for too long.
fn relay(api: &Api, mut body: Incoming, response: &mut Response, held: (JoinSet<()>, SemaphorePermit<'static>)) {
    let (frames, receiver) = mpsc::channel(1);
    let completion = Completion::default();
    *response.body_mut() = Payload::Stream(receiver);
    response.extensions_mut().insert(completion.clone());

    let api = api.clone();
    tokio::spawn(async move {
        let copy = async {
            while let Some(frame) = timeout(IDLE_TIMEOUT, body.frame()).await.ok()? {
                let data = frame.ok()?.into_data().unwrap_or_default();
                timeout(IDLE_TIMEOUT, frames.send(data)).await.ok()?.ok()?;
            }
            completion.set();
            Some(())
        };
        tokio::select! {
            _ = copy => {}
            () = frames.closed() => {}
            () = api.ended() => {}
        }
        drop(held);
    });
}
