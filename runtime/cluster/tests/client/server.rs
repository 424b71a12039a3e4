//! An HTTP/2 server on loopback whose responses the test supplies.

use std::convert::Infallible;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use husk_cluster::{Client, Credentials, Identity};
use husk_control_plane::{Authority, Link};
use husk_util::tls::crypto_provider;
use hyper::body::{Body, Frame, Incoming};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;

/// Waits for a future, and panics if it takes longer than any machine needs.
pub(crate) async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(120), future).await.expect("in time")
}

/// A request that awaits its response.
pub(crate) struct Exchange {
    pub(crate) target: String,
    pub(crate) accept: String,
    reply: oneshot::Sender<Response<Chunks>>,
}

impl Exchange {
    /// Sends the head of a response. The body ends when the returned sender is dropped.
    pub(crate) fn stream(self, code: u16, headers: &[(&str, &str)]) -> mpsc::UnboundedSender<String> {
        let (sender, receiver) = mpsc::unbounded_channel();
        let head =
            headers.iter().fold(Response::builder().status(code), |head, (name, value)| head.header(*name, *value));
        assert!(self.reply.send(head.body(Chunks(receiver)).expect("valid")).is_ok(), "the client is waiting");
        sender
    }

    pub(crate) fn respond(self, code: u16, headers: &[(&str, &str)], body: &Value) {
        let _ = self.stream(code, headers).send(body.to_string());
    }
}

struct Chunks(mpsc::UnboundedReceiver<String>);

impl Body for Chunks {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_recv(cx).map(|chunk| chunk.map(|text| Ok(Frame::data(text.into()))))
    }
}

pub(crate) struct Server {
    pub(crate) authority: Authority,
    pub(crate) link: Link,
    requests: mpsc::UnboundedReceiver<Exchange>,
}

impl Server {
    pub(crate) async fn start() -> Self {
        Self::with_validity(None).await
    }

    /// Starts a server whose certificate is valid in the given period.
    pub(crate) async fn with_validity(validity: Option<Range<SystemTime>>) -> Self {
        let authority = Authority::generate();
        let issued = authority.issue("server", &[], validity);
        let identity = Identity::from_pem(issued.certificate.as_bytes(), issued.key.as_bytes()).expect("valid");
        let builder = ServerConfig::builder_with_provider(Arc::new(crypto_provider()));
        let builder = builder.with_safe_default_protocol_versions().expect("versions").with_no_client_auth();
        let mut config = builder.with_single_cert(identity.chain().to_vec(), identity.key()).expect("valid");
        config.alpn_protocols = vec![b"h2".to_vec()];
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a listener");
        let (link, (sender, requests)) =
            (Link::to(listener.local_addr().expect("bound").port()), mpsc::unbounded_channel());
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let (handshake, sender) = (acceptor.accept(socket), sender.clone());
                tokio::spawn(async move {
                    let Ok(stream) = handshake.await else { return };
                    let service = hyper::service::service_fn(move |request| serve(request, &sender));
                    let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                    let _ = builder.serve_connection(TokioIo::new(stream), service).await;
                });
            }
        });
        Self { authority, link, requests }
    }

    pub(crate) fn client(&self) -> Client {
        Client::new(credentials(&self.authority.kubeconfig_for(&self.link.server(), &json!({"token": "t"}))))
    }

    /// Returns the next request other than a health check.
    pub(crate) async fn next(&mut self) -> Exchange {
        soon(self.requests.recv()).await.expect("the server is running")
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.requests.is_empty()
    }
}

fn serve(
    request: Request<Incoming>,
    requests: &mpsc::UnboundedSender<Exchange>,
) -> oneshot::Receiver<Response<Chunks>> {
    let (reply, response) = oneshot::channel();
    let accept = request.headers().get("accept").and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned();
    let exchange = Exchange { target: request.uri().path_and_query().expect("a path").to_string(), accept, reply };
    match exchange.target.as_str() {
        "/livez/ping" => exchange.respond(200, &[], &json!("ok")),
        _ => drop(requests.send(exchange)),
    }
    response
}

pub(crate) fn credentials(kubeconfig: &str) -> Credentials {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, kubeconfig).expect("written");
    Credentials::read(file.path()).expect("a valid kubeconfig")
}
