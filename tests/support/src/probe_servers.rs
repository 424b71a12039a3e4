//! Test servers on real sockets.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use http_body_util::Full;
use husk_util::tls::crypto_provider;
use hyper::body::{Bytes, Incoming};
use hyper::header::LOCATION;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode, Version};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::server::HealthReporter;

use crate::ports;

/// Protocol of a test server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/1.1 without TLS.
    Http1,
    /// HTTP/2 without TLS.
    Http2,
    /// TLS with these ALPN protocols. Uses HTTP/2 if it was negotiated, and HTTP/1.1 otherwise.
    Tls(&'static [&'static str]),
}

/// The relevant parts of a received request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedRequest {
    /// HTTP version.
    pub version: Version,
    /// The `Host` header or the `:authority`.
    pub host: String,
    /// Path, without the query.
    pub path: String,
    /// Names and values of the headers.
    pub headers: Vec<(String, String)>,
}

/// An HTTP server that responds with the status code in the path, or redirects for `/to/STATUS/URL-OR-PATH`.
pub struct Server {
    /// Address on which the server listens.
    pub address: SocketAddr,
    seen: Arc<Mutex<Vec<RecordedRequest>>>,
    _task: JoinSet<()>,
}

impl Server {
    /// Starts a server on a reserved port, which stays free after the server is dropped.
    pub async fn start(protocol: Protocol) -> Self {
        Self::start_at(ports::reserve_address(), protocol).await
    }

    /// Starts a server at the given address.
    pub async fn start_at(at: SocketAddr, protocol: Protocol) -> Self {
        let listener = TcpListener::bind(at).await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        let seen = Arc::new(Mutex::new(Vec::new()));
        let service = {
            let seen = seen.clone();
            service_fn(move |request: Request<Incoming>| {
                let answer = answer(&request);
                seen.lock().unwrap_or_else(PoisonError::into_inner).push(record_request(&request));
                async move { Ok::<_, std::convert::Infallible>(answer) }
            })
        };
        let task = serve(listener, protocol, service);
        Self { address, seen, _task: task }
    }

    /// Returns the requests received so far.
    pub fn seen(&self) -> Vec<RecordedRequest> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns an `httpGet` action for this server, in YAML flow style.
    pub fn get(&self, path: &str, more: &str) -> String {
        format!("httpGet: {{host: 127.0.0.1, port: {}, path: '{path}'{more}}}", self.address.port())
    }
}

/// A gRPC server with the health service. It stops on drop.
pub struct HealthService {
    _task: JoinSet<()>,
}

impl HealthService {
    /// Starts the server at the given address. The returned reporter sets the status of its services.
    pub async fn start(at: SocketAddr, protocol: Protocol) -> (Self, HealthReporter) {
        let (reporter, server) = tonic_health::server::health_reporter();
        let listener = TcpListener::bind(at).await.expect("a free port");
        (Self { _task: health(listener, protocol, server) }, reporter)
    }
}

fn health(listener: TcpListener, protocol: Protocol, server: HealthServer<impl Health>) -> JoinSet<()> {
    let service = service_fn(move |request: Request<Incoming>| {
        let mut server = server.clone();
        tower_service::Service::call(&mut server, request)
    });
    serve(listener, protocol, service)
}

/// Serves each connection in its own task. Dropping the returned set stops all of them.
fn serve<S, B>(listener: TcpListener, protocol: Protocol, service: S) -> JoinSet<()>
where
    S: hyper::service::Service<Request<Incoming>, Response = Response<B>> + Clone + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    B: hyper::body::Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let mut tasks = JoinSet::new();
    tasks.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            connections.spawn(connection(stream, protocol, service.clone()));
        }
    });
    tasks
}

async fn connection<S, B>(stream: TcpStream, protocol: Protocol, service: S)
where
    S: hyper::service::Service<Request<Incoming>, Response = Response<B>> + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    B: hyper::body::Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    match protocol {
        Protocol::Http1 => http1(stream, service).await,
        Protocol::Http2 => http2(stream, service).await,
        Protocol::Tls(protocols) => {
            let Ok(stream) = acceptor(protocols).accept(stream).await else { return };
            match stream.get_ref().1.alpn_protocol() {
                Some(b"h2") => http2(stream, service).await,
                _ => http1(stream, service).await,
            }
        }
    }
}

async fn http1<S, B>(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, service: S)
where
    S: hyper::service::Service<Request<Incoming>, Response = Response<B>>,
    S::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    B: hyper::body::Body + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let _ = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
}

async fn http2<S, B>(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, service: S)
where
    S: hyper::service::Service<Request<Incoming>, Response = Response<B>> + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    B: hyper::body::Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
    let _ = builder.serve_connection(TokioIo::new(stream), service).await;
}

/// Returns a TLS acceptor with a self-signed certificate for an unrelated name.
fn acceptor(protocols: &[&str]) -> TlsAcceptor {
    let own = rcgen::generate_simple_self_signed(["elsewhere.example".to_owned()]).expect("a certificate");
    let key = PrivateKeyDer::try_from(own.signing_key.serialize_der()).expect("a key");
    let config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()));
    let config = config.with_safe_default_protocol_versions().expect("versions").with_no_client_auth();
    let mut config = config.with_single_cert(vec![own.cert.der().clone()], key).expect("the key matches");
    config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
    TlsAcceptor::from(Arc::new(config))
}

fn answer(request: &Request<Incoming>) -> Response<Full<Bytes>> {
    let path = request.uri().path().trim_start_matches('/');
    let mut parts = path.splitn(3, '/');
    let (status, location) = match parts.next() {
        Some("to") => (parts.next().unwrap_or_default(), parts.next()),
        _ => (path, None),
    };
    let mut answer = Response::new(Full::from("said"));
    *answer.status_mut() = status.parse().unwrap_or(StatusCode::NOT_FOUND);
    answer.headers_mut().extend(location.map(|to| (LOCATION, to.parse().expect("a header"))));
    answer
}

fn record_request(request: &Request<Incoming>) -> RecordedRequest {
    let text = |value: &hyper::header::HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
    let authority = request.uri().authority().map(ToString::to_string);
    RecordedRequest {
        version: request.version(),
        host: authority.or_else(|| request.headers().get("host").map(text)).unwrap_or_default(),
        path: request.uri().path().to_owned(),
        headers: request.headers().iter().map(|(name, value)| (name.to_string(), text(value))).collect(),
    }
}
