//! A mock of a control plane, which serves only TokenReviews and SubjectAccessReviews.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use husk_cluster::{Client, Credentials, Identity, Server};
use husk_util::tls::crypto_provider;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;

use crate::streams::pki::Authority;

/// The token of the user `scraper`, who may read `nodes/metrics`.
pub(crate) const TOKEN: &str = "scraper-token";

/// The mock. The user `admin` may do everything, and reviews of the user `unlucky` fail.
pub(crate) struct Cluster {
    pub(crate) authority: Authority,
    server: Server,
    reviews: Arc<Mutex<Vec<Value>>>,
}

impl Cluster {
    pub(crate) async fn start() -> Self {
        let (authority, reviews) = (Authority::new(), Arc::new(Mutex::new(Vec::new())));
        let identity = authority.issue("kube-apiserver", "servers");
        let config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()));
        let config = config.with_safe_default_protocol_versions().expect("versions").with_no_client_auth();
        let mut config = config.with_single_cert(identity.chain().to_vec(), identity.key()).expect("a certificate");
        config.alpn_protocols = vec![b"h2".to_vec()];
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let server = Server::parse(&listener.local_addr().expect("an address").to_string()).expect("a server");
        let (tls, received) = (TlsAcceptor::from(Arc::new(config)), reviews.clone());
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (Ok(stream), received) = (tls.accept(stream).await, received.clone()) else { continue };
                let service = service_fn(move |request| respond(request, received.clone()));
                let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                tokio::spawn(builder.serve_connection(TokioIo::new(stream), service));
            }
        });
        Self { authority, server, reviews }
    }

    pub(crate) fn client(&self, identity: Identity) -> Client {
        let mut credentials = Credentials::new(self.server.clone(), vec![self.authority.certificate.clone()]);
        credentials.identity = Some(identity);
        Client::new(credentials)
    }

    pub(crate) fn admin(&self) -> Identity {
        self.authority.issue("admin", "operators")
    }

    /// Returns the specs of the reviews since the last call.
    pub(crate) fn take_reviews(&self) -> Vec<Value> {
        std::mem::take(&mut self.reviews.lock().expect("a lock"))
    }
}

async fn respond(
    request: Request<Incoming>,
    received: Arc<Mutex<Vec<Value>>>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let body = request.into_body().collect().await.expect("a body").to_bytes();
    let mut review: Value = serde_json::from_slice(&body).unwrap_or_default();
    let spec = review["spec"].clone();
    received.lock().expect("a lock").push(spec.clone());
    review["status"] = if review["kind"] == "TokenReview" {
        let user =
            json!({"username": "scraper", "uid": "7", "groups": ["system:authenticated"], "extra": {"k": ["v"]}});
        if spec["token"] == TOKEN { json!({"authenticated": true, "user": user}) } else { json!({"user": {}}) }
    } else {
        let is_scrape = spec["user"] == "scraper" && spec["resourceAttributes"]["subresource"] == "metrics";
        json!({"allowed": spec["user"] == "admin" || is_scrape})
    };
    let status = if spec["user"] == "unlucky" { 500 } else { 201 };
    Ok(Response::builder().status(status).body(review.to_string().into()).expect("a response"))
}
