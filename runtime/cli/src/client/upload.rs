//! Streams a file to the agent.

use std::fs::File;
use std::io::{Read, Seek as _};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use husk_apiserver::Payload;
use hyper::Request;
use hyper::header::{CONTENT_TYPE, HOST};
use serde_json::Value;
use tokio::sync::mpsc;

use super::connection::{Agent, ApiRequest, failure_from_response};
use super::failure::Failure;
use super::query::Query;

/// Timeout for an agent that makes no progress. It covers the grace periods of a restart.
const TIMEOUT: Duration = Duration::from_secs(600);
/// Size in bytes of the parts of an upload.
const CHUNK: u64 = 64 << 10;

/// A module or a bundle for the agent's image store.
pub(super) struct Upload {
    route: &'static str,
    query: Query,
    file: File,
}

impl Upload {
    pub(super) fn new(route: &'static str, query: Query, file: File) -> std::io::Result<Self> {
        Ok(Self { route, query: query.with("size", file.metadata()?.len()), file })
    }

    /// Returns whether the agent has the file already. Fails if the agent would reject it regardless of its content.
    pub(super) async fn check(&self, agent: &Agent) -> Result<bool, Failure> {
        Ok(self.describe(agent).await?["stored"] == true)
    }

    /// Like [`check`](Self::check), but returns the whole response.
    pub(super) async fn describe(&self, agent: &Agent) -> Result<Value, Failure> {
        let request = ApiRequest { method: "POST", ..ApiRequest::get(self.route) };
        in_time(agent.json(request.query(self.query.clone().with("dryRun", "All")))).await?
    }

    /// Sends the file, and returns the response.
    pub(super) async fn send(&self, agent: &Agent) -> Result<Value, Failure> {
        (&self.file).rewind()?;
        post_file(agent, &format!("{}{}", self.route, self.query), "application/octet-stream", &self.file).await
    }
}

/// Posts the rest of a file, and returns the response.
pub(super) async fn post_file(
    agent: &Agent,
    path: &str,
    content_type: &str,
    mut file: impl Read,
) -> Result<Value, Failure> {
    let (sender, receiver) = mpsc::channel(2);
    let request = Request::post(path).header(HOST, "localhost").header(CONTENT_TYPE, content_type);
    let request = request.body(Payload::Stream(receiver)).map_err(Failure::other)?;
    let sending = async move {
        loop {
            let mut chunk = Vec::new();
            if file.by_ref().take(CHUNK).read_to_end(&mut chunk)? == 0
                || in_time(sender.send(Bytes::from(chunk))).await?.is_err()
            {
                drop(sender);
                return in_time(std::future::pending()).await;
            }
        }
    };
    let response = tokio::select! {
        response = agent.send_payload(request) => response?,
        failure = sending => return failure,
    };

    if !response.status().is_success() {
        return Err(failure_from_response(response).await);
    }
    let body = in_time(response.into_body().collect()).await?.map_err(Failure::other)?;
    serde_json::from_slice(&body.to_bytes()).map_err(Failure::other)
}

/// Waits for the agent, up to a timeout.
pub(super) async fn in_time<T>(work: impl Future<Output = T>) -> Result<T, Failure> {
    let message = |_| format!("the agent did not respond within {} s; check the node and its log", TIMEOUT.as_secs());
    tokio::time::timeout(TIMEOUT, work).await.map_err(message).map_err(Failure::Other)
}
