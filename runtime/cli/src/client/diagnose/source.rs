//! Requests the contents of the archive, and records the requests that fail.

use std::time::Duration;

use http_body_util::BodyExt as _;
use serde_json::Value;

use crate::client::connection::{Agent, ApiRequest};
use crate::client::failure::Failure;

/// Timeout for one request.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The agent, as a source of data that may be incomplete.
pub(super) struct Source {
    agent: Agent,
    /// Whether the agent has stopped responding, so that further requests would only wait for their timeouts.
    is_lost: bool,
    /// One line for each part that is missing from the archive.
    pub(super) omissions: Vec<String>,
}

impl Source {
    pub(super) fn new(agent: Agent) -> Self {
        Self { agent, is_lost: false, omissions: Vec::new() }
    }

    /// Returns whether the agent has stopped responding, or never did.
    pub(super) fn is_lost(&self) -> bool {
        self.is_lost
    }

    /// Returns the body of a GET request. `path` includes the query.
    pub(super) async fn fetch(&self, path: &str) -> Result<String, Failure> {
        let request = async {
            let body = self.agent.open(ApiRequest::get(path)).await?.into_body();
            let bytes = body.collect().await.map_err(Failure::other)?.to_bytes();
            Ok::<_, Failure>(String::from_utf8_lossy(&bytes).into_owned())
        };
        let result = tokio::time::timeout(TIMEOUT, request).await;
        result.map_err(|_| Failure::Other(format!("the agent did not respond within {TIMEOUT:?}")))?
    }

    /// Records that a request has failed.
    pub(super) fn record(&mut self, path: &str, failure: Failure) {
        self.is_lost |= !matches!(failure, Failure::Server(_));
        let reason = match failure {
            Failure::Server(status) => status.message,
            Failure::NoAgent { socket, error } => {
                format!("cannot connect to the agent at {}: {error}", socket.display())
            }
            Failure::Other(message) => message,
            other => format!("{other:?}"),
        };
        let resource = path.split('?').next().unwrap_or(path);
        let rest = if self.is_lost { " and all later requests" } else { "" };
        self.omissions.push(format!("GET {resource}{rest}: {reason}"));
    }

    /// Returns a text response, or records the failure.
    pub(super) async fn text(&mut self, path: &str) -> Option<String> {
        if self.is_lost {
            return None;
        }
        let result = self.fetch(path).await;
        result.map_err(|failure| self.record(path, failure)).ok()
    }

    /// Returns a JSON response, or records the failure.
    pub(super) async fn json(&mut self, path: &str) -> Option<Value> {
        let text = self.text(path).await?;
        serde_json::from_str(&text).map_err(|error| self.omissions.push(format!("GET {path}: {error}"))).ok()
    }
}
