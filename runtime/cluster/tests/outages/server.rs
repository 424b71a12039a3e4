//! Serves the model cluster over TLS and HTTP/2.

use std::future::pending;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use http_body_util::BodyExt as _;
use husk_apiserver::{Payload, Response};
use husk_cluster::CertificateInfo;
use hyper::body::Incoming;
use hyper::header::{DATE, RETRY_AFTER};
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper::{Method, Request, Uri};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value, json};
use tokio::io::DuplexStream;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::outages::authority::{ACCEPTOR, sign};
use crate::outages::cluster::Key;
use crate::outages::schedule::{Change, Fault};
use crate::outages::world::World;

/// The properties of one connection.
#[derive(Clone, Copy)]
struct Peer {
    /// The expiry of the client's certificate, if it has one.
    expires: Option<SystemTime>,
    /// The number of backends that had broken before the connection was opened.
    backend: usize,
}

pub(crate) async fn serve(world: Arc<World>, stream: DuplexStream) {
    let Ok(stream) = ACCEPTOR.accept(stream).await else { return };
    let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| CertificateInfo::parse(&chain[0]));
    let peer = Peer { expires: certificate.map(|info| info.not_after), backend: world.count(Change::BrokenBackend) };

    let service = service_fn(move |request| {
        let world = world.clone();
        async move {
            let mut response = respond(&world, peer, request).await?;
            response.headers_mut().insert(DATE, httpdate::fmt_http_date(world.date()).parse().expect("a header"));
            hyper::Result::Ok(response)
        }
    });
    // Most connections end with a fault.
    let _ = Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await;
}

async fn respond(world: &World, peer: Peer, request: Request<Incoming>) -> hyper::Result<Response> {
    let (head, body) = request.into_parts();
    let body = body.collect().await?.to_bytes();
    if head.uri.path() == "/livez/ping" {
        return Ok(status(200));
    }
    if world.has(Fault::HangingRequests) || peer.backend != world.count(Change::BrokenBackend) {
        return pending().await;
    }
    if let Some((Fault::Status(code), _)) = world.faults().find(|(fault, _)| matches!(fault, Fault::Status(_))) {
        return Ok(status(code));
    }
    if is_forbidden(world, &head.method, &head.uri) {
        world.cluster().refusals += 1;
        return Ok(status(403));
    }
    if peer.expires.is_some_and(|expires| expires < world.date()) {
        return Ok(status(401));
    }

    world.cluster().monitor_node(world.now());
    Ok(handle(world, &head.method, &head.uri, serde_json::from_slice(&body).unwrap_or_default()))
}

fn is_forbidden(world: &World, method: &Method, uri: &Uri) -> bool {
    match *method {
        Method::GET => world.has(Fault::MissingRole) && uri.path().contains("/kube-public/"),
        _ => world.has(Fault::Admission),
    }
}

fn handle(world: &World, method: &Method, uri: &Uri, mut body: Value) -> Response {
    let path = uri.path().split_once("/v1/").map_or("", |(_, path)| path);
    let mut segments = path.split('/').skip(if path.starts_with("namespaces/") { 2 } else { 0 });
    let resource = segments.next().unwrap_or_default();
    let name = segments.next().unwrap_or_default();

    match (method.as_str(), resource) {
        ("GET", _) if name.is_empty() => return read_collection(world, resource, uri.query().unwrap_or_default()),
        ("POST", "serviceaccounts") => return object(&json!({"spec": body["spec"], "status": {"token": "t"}})),
        ("POST", "certificatesigningrequests") => {
            // The certificate is valid from the start of the run, and must not be due for rotation at once.
            let expires = world.date() + Duration::from_secs(7200 + world.now());
            body["status"]["certificate"] = sign(body["spec"]["request"].as_str().expect("a request"), expires).into();
        }
        ("PATCH", "leases") => world.cluster().renewed = Some(world.now()),
        _ => {}
    }

    let mut cluster = world.cluster();
    let response = match method.as_str() {
        "POST" => return cluster.create(resource, body).map_or_else(|| status(409), object),
        "PATCH" => cluster.patch(resource, name, body).map(object),
        "DELETE" => cluster.delete(resource, name).as_ref().map(object),
        _ => cluster.get(resource, name).map(object),
    };
    response.unwrap_or_else(|| status(404))
}

fn read_collection(world: &World, resource: &str, query: &str) -> Response {
    let parameter = |prefix: &str| query.split_once(prefix).and_then(|(_, rest)| rest.split('&').next());
    let name = parameter("metadata.name%3D").unwrap_or_default();
    if let (Some(since), Some(seconds)) = (parameter("resourceVersion="), parameter("timeoutSeconds=")) {
        let duration = Duration::from_secs(seconds.parse().expect("a number"));
        return watch(world, (resource.into(), name.into()), since.parse().expect("a number"), duration);
    }

    let kind = match resource {
        "pods" => "PodList",
        "configmaps" => "ConfigMapList",
        _ => "List",
    };
    let cluster = world.cluster();
    let mut list =
        json!({"apiVersion": "v1", "kind": kind, "metadata": {"resourceVersion": cluster.revision().to_string()}});
    list["items"] = cluster.list(resource, name).into_iter().cloned().collect();
    object(&list)
}

fn watch(world: &World, selector: Key, since: usize, duration: Duration) -> Response {
    let (events, body) = mpsc::channel(4096);
    world.cluster().watch(selector, since, &events);
    tokio::spawn(async move { timeout(duration, events.closed()).await });
    Response::new(Payload::Stream(body))
}

fn object(value: &Value) -> Response {
    Response::new(Payload::Whole(Some(value.to_string().into())))
}

fn status(code: u16) -> Response {
    let mut response = Response::new(Payload::Whole(None));
    *response.status_mut() = code.try_into().expect("a status code");
    if code == 429 {
        response.headers_mut().insert(RETRY_AFTER, 20.into());
    }
    response
}
