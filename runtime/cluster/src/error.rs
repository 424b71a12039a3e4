//! The error type of requests and of credentials.

use std::time::Duration;

use serde_json::Value;

/// Longest `Retry-After` that is honoured, so that one bad response cannot keep a node away for days.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(600);
/// Maximum number of characters that are kept of a server's message.
const MAX_MESSAGE_CHARS: usize = 4096;

/// Why a request failed, or why credentials cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The API server rejected the request.
    #[error("{message} ({code})")]
    Status {
        /// The HTTP status code.
        code: u16,
        /// The `reason` of the `Status` object, such as `AlreadyExists`. It may be empty.
        reason: String,
        /// The server's message.
        message: String,
        /// The delay that the server requested.
        retry_after: Option<Duration>,
    },
    /// No response arrived. The server may nevertheless have performed the request.
    #[error("{message}")]
    Unreachable {
        /// The server, the cause and, if one is known, the remedy.
        message: String,
        /// The time until the client dials again.
        retry_after: Option<Duration>,
    },
    /// The node has no credentials for a cluster.
    #[error("the node has not joined a cluster")]
    NotJoined,
    /// A file, an argument or a response is malformed.
    #[error("{0}")]
    Invalid(String),
}

impl Error {
    /// Returns the HTTP status code, if the server responded.
    pub fn code(&self) -> Option<u16> {
        match self {
            Self::Status { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Returns whether the server responded with 404.
    pub fn is_not_found(&self) -> bool {
        self.code() == Some(404)
    }

    /// Returns whether the server responded with 409: the object exists already, or a precondition failed.
    pub fn is_conflict(&self) -> bool {
        self.code() == Some(409)
    }

    /// Returns whether the server responded with 403.
    pub fn is_forbidden(&self) -> bool {
        self.code() == Some(403)
    }

    /// Returns whether the failure is independent of the request, which may therefore succeed later.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Unreachable { .. } | Self::NotJoined | Self::Status { code: 401 | 408 | 429 | 500.., .. })
    }

    /// Returns the time before which a retry is pointless.
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Status { retry_after, .. } | Self::Unreachable { retry_after, .. } => *retry_after,
            _ => None,
        }
    }

    pub(crate) fn unreachable(message: String) -> Self {
        Self::Unreachable { message, retry_after: None }
    }

    /// Converts a `Status` object. `retry_after` is the value of the header, which takes precedence.
    pub(crate) fn from_status(code: u16, status: &Value, retry_after: Option<Duration>) -> Self {
        let retry_after = retry_after.or(status["details"]["retryAfterSeconds"].as_u64().map(Duration::from_secs));
        // During discovery the server is unverified, and its message reaches the terminal and the log.
        let message = status["message"].as_str().unwrap_or("the server rejected the request").chars();
        Self::Status {
            code,
            reason: status["reason"].as_str().unwrap_or_default().to_owned(),
            message: message.take(MAX_MESSAGE_CHARS).map(|char| if char.is_control() { ' ' } else { char }).collect(),
            retry_after: retry_after.map(|delay| delay.min(MAX_RETRY_AFTER)),
        }
    }
}
