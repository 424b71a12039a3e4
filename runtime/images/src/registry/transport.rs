//! Sends single HTTP requests for a pull, with its timeouts and TLS settings, and describes network errors.

use std::error::Error;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use husk_util::internal::ReceiveWindow;
use hyper_util::client::legacy::connect::HttpInfo;
use reqwest::header::HeaderMap;
use reqwest::{Client, ClientBuilder, Method, Response, Url, redirect};
use tokio_rustls::rustls;

use super::failure::{Failure, PullErrorKind, Retry};
use super::proxy::client_builder;
use super::pull::Pull;
use super::tls::{self, Trust};
use crate::message::one_line;

pub(super) const USER_AGENT: &str = concat!("husk/", env!("CARGO_PKG_VERSION"));

/// The HTTP clients of one pull.
pub(super) struct Transport {
    /// The registry as the image names it.
    pub(super) host: String,
    /// URL of the registry's API, which ends in `/v2/`.
    pub(super) base: Url,
    /// Maximum time to wait for a response.
    pub(super) timeout: Duration,
    /// Maximum time to send a request with a body and to wait for the response.
    pub(super) upload_timeout: Duration,
    registry: (Client, Trust),
    /// The client for token servers and the targets of redirects.
    others: (Client, Trust),
}

impl Transport {
    pub(super) fn new(pull: &Pull, host: &str) -> Result<Self, Failure> {
        let failed = |detail: String| {
            Failure::new(PullErrorKind::Node, format!("cannot set up the client for registry {host}: {detail}"))
        };
        let client = |trust, identity| {
            let tls = tls::client_config(trust, pull.ca.as_deref(), identity).map_err(failed)?;
            client_builder(tls, pull.proxy.as_ref())
                .map(|builder| builder.redirect(redirect::Policy::none()).user_agent(USER_AGENT))
                .and_then(ClientBuilder::build)
                .map(|client| (client, trust))
                .map_err(|error| failed(root_cause(&error).to_string()))
        };
        let (scheme, registry, others) = match (pull.insecure, &pull.ca) {
            (true, _) => ("http", Trust::Any, Trust::Any),
            (false, Some(_)) => ("https", Trust::CaFile, Trust::CaFileAndSystem),
            (false, None) => ("https", Trust::CaFileAndSystem, Trust::CaFileAndSystem),
        };
        let authority = if host == "docker.io" { "index.docker.io" } else { host };
        let base = Url::parse(&format!("{scheme}://{authority}/v2/")).map_err(|error| failed(error.to_string()))?;
        let (registry, others) = (client(registry, pull.identity.as_deref())?, client(others, None)?);
        Ok(Self { host: host.into(), base, timeout: pull.answer, upload_timeout: pull.answer, registry, others })
    }

    /// Returns whether a URL has the scheme, host and port of the registry.
    pub(super) fn is_registry(&self, url: &Url) -> bool {
        url.origin() == self.base.origin()
    }

    /// Names the server of a URL for a message. The rest of the URL is left out, because it may hold a signature.
    pub(super) fn server(&self, url: &Url) -> String {
        if self.is_registry(url) {
            return format!("registry {}", self.host);
        }
        let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
        format!("{}{port}, to which registry {} refers,", one_line(url.host_str().unwrap_or_default()), self.host)
    }

    /// Sends a request and waits for the headers of the response. Redirects are not followed.
    pub(super) async fn send(
        &self,
        method: Method,
        url: &Url,
        headers: HeaderMap,
        body: &Bytes,
    ) -> Result<Response, Failure> {
        let (client, trust) = if self.is_registry(url) { &self.registry } else { &self.others };
        let request = client.request(method, url.clone()).headers(headers);
        let (request, timeout) =
            if body.is_empty() { (request, self.timeout) } else { (request.body(body.clone()), self.upload_timeout) };
        let error = match tokio::time::timeout(timeout, request.send()).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(error)) => error,
            Err(_) => return Err(self.unreachable(url, &format!("no response within {timeout:?}"))),
        };
        let is_connect = error.is_connect();
        let error = error.without_url();
        let cause = root_cause(&error);
        let remedy = cause.downcast_ref::<rustls::Error>().and_then(|error| tls::remedy(error, *trust));
        let remedy = remedy.map(|remedy| format!("; {remedy}")).unwrap_or_default();
        let text = cause.downcast_ref::<rustls::Error>().map_or_else(|| cause.to_string(), tls::describe);
        let failure = self.unreachable(url, &format!("{}{remedy}", one_line(&text)));
        let was_cut = cause
            .downcast_ref::<io::Error>()
            .is_some_and(|error| matches!(error.kind(), io::ErrorKind::ConnectionReset | io::ErrorKind::UnexpectedEof));
        Err(if was_cut || !is_connect { failure.with_retry(Retry::Cut) } else { failure })
    }

    /// Returns the next chunk of a body, or `None` at its end. Fails if none arrives within `idle`.
    pub(super) async fn chunk(&self, response: &mut Response, idle: Duration) -> Result<Option<Bytes>, Failure> {
        match tokio::time::timeout(idle, response.chunk()).await {
            Ok(Ok(chunk)) => Ok(chunk),
            Ok(Err(error)) => {
                let detail = format!("download interrupted: {}", root_cause(&error.without_url()));
                Err(self.unreachable(response.url(), &detail).with_retry(Retry::Cut))
            }
            Err(_) => Err(self.unreachable(response.url(), &format!("download interrupted: no data for {idle:?}"))),
        }
    }

    /// Reads a body until it ends or exceeds `limit` bytes.
    pub(super) async fn body(&self, response: &mut Response, limit: u64) -> Result<Vec<u8>, Failure> {
        let mut body = Vec::new();
        while body.len() as u64 <= limit
            && let Some(chunk) = self.chunk(response, self.timeout).await?
        {
            body.extend_from_slice(&chunk);
        }
        Ok(body)
    }

    /// Returns the failure for a server that is unreachable or out of service.
    pub(super) fn unreachable(&self, url: &Url, detail: &str) -> Failure {
        Failure::new(PullErrorKind::Away, format!("{} can't be reached: {detail}", self.server(url)))
    }
}

/// Returns the limiter for the connection that carries a response.
pub(super) fn receive_window(response: &Response) -> ReceiveWindow {
    ReceiveWindow::new(response.extensions().get::<HttpInfo>().map(|info| (info.local_addr(), info.remote_addr())))
}

/// Returns the innermost error. The outer errors add no detail.
pub(super) fn root_cause<'a>(mut error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    loop {
        // The `source` of an I/O error skips the error that it wraps.
        let wrapped = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        match wrapped.map(|wrapped| wrapped as &(dyn Error + 'static)).or_else(|| error.source()) {
            Some(deeper) => error = deeper,
            None => return error,
        }
    }
}
