//! HTTP client for the agent's Unix socket or its TLS listener. Each request uses its own connection.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use clap::Args;
use http_body_util::{BodyExt, Full};
use husk_apiserver::Payload;
use husk_util::http_client::{Stream, erase, start_http1};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::{ACCEPT, CONTENT_TYPE, HOST, WARNING};
use hyper::{Request, Response};
use serde_json::Value;
use tokio::net::UnixStream;

use super::failure::{Failure, Status};
use super::query::Query;
use crate::out::{err, printable};

const JSON: &str = "application/json";

/// Proxy that serves all requests in place of an agent when `--device` is given.
#[cfg(feature = "mcu")]
pub(super) static BOARD: std::sync::OnceLock<husk_mcu_host::Proxy> = std::sync::OnceLock::new();

#[cfg(feature = "mcu")]
pub(super) fn board_failure(error: anyhow::Error) -> Failure {
    Failure::Other(format!("{error:#}"))
}

/// Environment variable with the default of `--kubeconfig`. `KUBECONFIG` usually names a cluster, and is ignored.
#[cfg(all(feature = "cluster", feature = "tools"))]
pub(crate) const KUBECONFIG_VARIABLE: &str = "HUSK_KUBECONFIG";

/// Returns the file that [`KUBECONFIG_VARIABLE`] names.
#[cfg(all(feature = "cluster", feature = "tools"))]
pub(crate) fn default_kubeconfig() -> Option<PathBuf> {
    std::env::var_os(KUBECONFIG_VARIABLE).filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// Flags that locate the agent.
#[derive(Args, Clone, Debug)]
pub(crate) struct Connection {
    /// The agent's Unix socket (default: the same as for `husk agent`)
    #[arg(long, env = "HUSK_SOCKET", value_name = "PATH", help_heading = "Connection")]
    socket: Option<PathBuf>,
    /// Connect to a remote agent instead of the socket, with a file from `husk kubeconfig` (default: $HUSK_KUBECONFIG,
    /// unless a socket is given)
    #[arg(long, value_name = "FILE", help_heading = "Connection")]
    #[cfg(all(feature = "cluster", feature = "tools"))]
    kubeconfig: Option<PathBuf>,
    /// Read from this node through its cluster, whose kubeconfig is --kubeconfig, $KUBECONFIG or ~/.kube/config
    #[arg(long, value_name = "NAME", help_heading = "Connection")]
    #[cfg(all(feature = "cluster", feature = "tools"))]
    node: Option<String>,
}

impl Connection {
    /// Returns the flags that select this socket.
    pub(super) fn for_socket(socket: PathBuf) -> Self {
        Self {
            socket: Some(socket),
            #[cfg(all(feature = "cluster", feature = "tools"))]
            kubeconfig: None,
            #[cfg(all(feature = "cluster", feature = "tools"))]
            node: None,
        }
    }

    /// Returns a client for the given kubeconfig or socket, or for the default socket.
    pub(crate) fn agent(&self) -> Agent {
        Agent {
            socket: self.socket.clone().unwrap_or_else(husk_agent::default_socket),
            #[cfg(all(feature = "cluster", feature = "tools"))]
            kubeconfig: self.kubeconfig(),
            #[cfg(all(feature = "cluster", feature = "tools"))]
            node: self.node.clone(),
            known_warnings: Arc::default(),
        }
    }

    /// Returns the kubeconfig of the flag, or that of the environment if no flag selects an agent.
    #[cfg(all(feature = "cluster", feature = "tools"))]
    fn kubeconfig(&self) -> Option<PathBuf> {
        self.kubeconfig
            .clone()
            .or_else(|| default_kubeconfig().filter(|_| self.socket.is_none() && self.node.is_none()))
    }

    /// Returns whether the agent runs on this machine.
    pub(crate) fn is_local(&self) -> bool {
        cfg_select! {
            all(feature = "cluster", feature = "tools") => self.kubeconfig().is_none() && self.node.is_none(),
            _ => true,
        }
    }

    /// Returns the kind of server that the flags select.
    pub(crate) fn server(&self) -> Server {
        #[cfg(feature = "mcu")]
        if BOARD.get().is_some() {
            return Server::Microcontroller;
        }
        if self.is_local() { Server::Local } else { Server::Remote }
    }

    /// Returns the connection to the remote agent of a kubeconfig.
    #[cfg(all(feature = "cluster", feature = "tools"))]
    pub(crate) fn from_kubeconfig(kubeconfig: PathBuf) -> Self {
        Self { socket: None, kubeconfig: Some(kubeconfig), node: None }
    }
}

/// The kind of server behind a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Server {
    /// An agent that opens image paths on this machine.
    Local,
    /// An agent on another machine.
    Remote,
    /// A microcontroller, which has no image store.
    Microcontroller,
}

/// Client for the agent's API.
#[derive(Clone, Debug)]
pub(crate) struct Agent {
    socket: PathBuf,
    /// The kubeconfig of a remote agent, which takes precedence over the socket.
    #[cfg(all(feature = "cluster", feature = "tools"))]
    kubeconfig: Option<PathBuf>,
    /// The node that is reached through the cluster of the kubeconfig.
    #[cfg(all(feature = "cluster", feature = "tools"))]
    node: Option<String>,
    /// Warnings that were already printed and are not repeated.
    known_warnings: Arc<[String]>,
}

/// An API request.
#[derive(Debug)]
pub(crate) struct ApiRequest<'a> {
    pub(crate) method: &'a str,
    pub(crate) path: String,
    pub(crate) query: Query,
    pub(crate) accept: &'a str,
    /// Content type and body.
    pub(crate) body: Option<(&'a str, Bytes)>,
}

impl<'a> ApiRequest<'a> {
    /// Creates a GET request that accepts JSON.
    pub(crate) fn get(path: impl Into<String>) -> Self {
        Self { method: "GET", path: path.into(), query: Query::default(), accept: JSON, body: None }
    }

    /// Creates a request with a JSON body.
    pub(crate) fn with(method: &'a str, path: impl Into<String>, body: &Value) -> Self {
        Self { method, body: Some((JSON, body.to_string().into())), ..Self::get(path) }
    }

    pub(crate) fn query(mut self, query: Query) -> Self {
        self.query = query;
        self
    }

    pub(crate) fn accept(mut self, accept: &'a str) -> Self {
        self.accept = accept;
        self
    }
}

impl Agent {
    /// Suppresses the server warnings that were already printed by client-side validation.
    pub(crate) fn with_known_warnings(self, known_warnings: Vec<String>) -> Self {
        Self { known_warnings: known_warnings.into(), ..self }
    }

    /// Sends a request and returns the response with a streaming body. An error status becomes a `Failure`.
    pub(crate) async fn open(&self, api_request: ApiRequest<'_>) -> Result<Response<Incoming>, Failure> {
        let mut request =
            Request::builder().method(api_request.method).uri(format!("{}{}", api_request.path, api_request.query));
        request = request.header(ACCEPT, api_request.accept);
        let body = match api_request.body {
            Some((kind, bytes)) => {
                request = request.header(CONTENT_TYPE, kind);
                bytes
            }
            None => Bytes::new(),
        };
        let request = request.header(HOST, "localhost").body(Full::new(body)).map_err(Failure::other)?;
        let response = self.send(request).await?;
        if response.status().is_success() { Ok(response) } else { Err(failure_from_response(response).await) }
    }

    /// Sends a request and returns the response, regardless of its status.
    pub(crate) async fn send(&self, request: Request<Full<Bytes>>) -> Result<Response<Incoming>, Failure> {
        let (head, body) = request.into_parts();
        let Ok(body) = body.collect().await;
        let body = Some(body.to_bytes()).filter(|bytes| !bytes.is_empty());
        self.send_payload(Request::from_parts(head, Payload::Whole(body))).await
    }

    /// Like [`send`](Self::send), for a body that may be streamed.
    pub(crate) async fn send_payload(&self, request: Request<Payload>) -> Result<Response<Incoming>, Failure> {
        #[cfg(feature = "mcu")]
        if let Some(board) = BOARD.get() {
            let (method, uri) = (request.method().clone(), request.uri().clone());
            return board
                .request(method.as_str(), uri.path(), |stream| self.send_over(Box::new(stream), request))
                .await
                .map_err(board_failure)?;
        }
        #[cfg(all(feature = "cluster", feature = "tools"))]
        if let Some(node) = &self.node {
            let credentials =
                crate::cluster_admin::credentials(self.kubeconfig.as_deref(), None).map_err(Failure::other)?;
            let request = crate::cluster_admin::through_node(&credentials, node, request).map_err(Failure::other)?;
            return self.send_remote(&credentials, "the API server", "the kubeconfig", request).await;
        } else if let Some(kubeconfig) = &self.kubeconfig {
            let credentials = husk_cluster::Credentials::read(kubeconfig).map_err(Failure::other)?;
            return self.send_remote(&credentials, "the agent", &kubeconfig.to_string_lossy(), request).await;
        }
        let stream = UnixStream::connect(&self.socket).await;
        let stream = stream.map_err(|error| Failure::NoAgent { socket: self.socket.clone(), error })?;
        self.send_over(Box::new(stream), request).await
    }

    #[cfg(all(feature = "cluster", feature = "tools"))]
    async fn send_remote(
        &self,
        credentials: &husk_cluster::Credentials,
        peer: &str,
        file: &str,
        mut request: Request<Payload>,
    ) -> Result<Response<Incoming>, Failure> {
        let credentials = husk_cluster::run_plugin(credentials).await.map_err(Failure::other)?;
        if let Some(token) = &credentials.token {
            let value = hyper::header::HeaderValue::from_str(&format!("Bearer {token}")).map_err(Failure::other)?;
            request.headers_mut().insert(hyper::header::AUTHORIZATION, value);
        }
        let stream = credentials.connect_http1().await.map_err(|error| {
            let server = &credentials.server;
            Failure::Other(format!("cannot connect to {peer} at {server}: {error}; check the network and {file}"))
        })?;
        self.send_over(Box::new(stream), request).await
    }

    async fn send_over(
        &self,
        stream: Box<dyn Stream>,
        request: Request<Payload>,
    ) -> Result<Response<Incoming>, Failure> {
        let lost = |error| Failure::Other(format!("the agent closed the connection: {error}"));
        let (mut sender, connection) = start_http1(http1::Builder::new(), stream).await.map_err(lost)?;
        tokio::spawn(connection);
        let response = sender.send_request(request.map(erase)).await.map_err(lost)?;
        for warning in response.headers().get_all(WARNING) {
            // `299 - "text"`
            let text = String::from_utf8_lossy(warning.as_bytes());
            let text = text.split_once('"').map_or(&*text, |(_, rest)| rest.strip_suffix('"').unwrap_or(rest));
            let text = text.replace("\\\"", "\"");
            if !self.known_warnings.contains(&text) {
                err(format_args!("Warning: {}", printable(&text)));
            }
        }
        Ok(response)
    }

    /// Sends a request and returns the HTTP status code and the JSON body.
    pub(crate) async fn status_and_json(&self, api_request: ApiRequest<'_>) -> Result<(u16, Value), Failure> {
        let response = self.open(api_request).await?;
        let code = response.status().as_u16();
        let bytes = response.into_body().collect().await.map_err(Failure::other)?.to_bytes();
        Ok((code, husk_api::deep_json::parse(&bytes).map_err(Failure::other)?))
    }

    /// Sends a request and returns the JSON body.
    pub(crate) async fn json(&self, api_request: ApiRequest<'_>) -> Result<Value, Failure> {
        self.status_and_json(api_request).await.map(|(_, value)| value)
    }

    /// Sends a request and returns the JSON body, or `None` on 404.
    pub(crate) async fn find(&self, api_request: ApiRequest<'_>) -> Result<Option<Value>, Failure> {
        match self.json(api_request).await {
            Ok(value) => Ok(Some(value)),
            Err(Failure::Server(status)) if status.code == 404 => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Converts an error response to a `Failure`.
pub(crate) async fn failure_from_response(response: Response<Incoming>) -> Failure {
    let code = response.status();
    let bytes = response.into_body().collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    let status = serde_json::from_slice::<Value>(&bytes).ok().filter(|status| status["kind"] == "Status");
    Failure::Server(Box::new(status.map_or_else(
        || Status::from_http(code.as_u16(), &String::from_utf8_lossy(&bytes)),
        |status| Status::from_json(&status),
    )))
}
