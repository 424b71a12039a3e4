//! Client errors, formatted like those of `kubectl`.

use std::fmt::Display;
use std::io;
use std::path::PathBuf;

use serde_json::Value;

use crate::out::{err, printable};

/// Reason why a command failed.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The server rejected the request.
    Server(Box<Status>),
    /// No agent is listening on the socket.
    NoAgent {
        /// Path of the socket.
        socket: PathBuf,
        /// The connection error.
        error: io::Error,
    },
    /// Any other error, as a human-readable message.
    Other(String),
    /// The error was already printed.
    Reported,
    /// A remote process exited with this code.
    Exit(u8),
    /// The reader of stdout closed the pipe.
    BrokenPipe,
}

/// An error `Status` returned by the server.
#[derive(Clone, Debug, Default)]
pub(crate) struct Status {
    /// HTTP status code.
    pub(crate) code: u16,
    /// Machine-readable reason, such as `NotFound`.
    pub(crate) reason: String,
    /// Human-readable message.
    pub(crate) message: String,
    /// Kind of the affected object.
    kind: String,
    pub(crate) name: String,
    /// The invalid fields, each with its error.
    pub(crate) causes: Vec<Cause>,
    /// The operation that failed and its file, such as `error when creating "pod.yaml"`.
    context: Option<String>,
}

/// One entry of a `Status`'s `details.causes`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cause {
    pub(crate) reason: String,
    pub(crate) field: String,
    pub(crate) message: String,
}

impl Status {
    /// Parses a `Status` object.
    pub(crate) fn from_json(object: &Value) -> Self {
        fn text(object: &Value, field: &str) -> String {
            object[field].as_str().unwrap_or_default().to_owned()
        }
        let details = &object["details"];
        let cause = |cause: &Value| Cause {
            reason: text(cause, "reason"),
            field: text(cause, "field"),
            message: text(cause, "message"),
        };
        Self {
            code: object["code"].as_u64().and_then(|code| u16::try_from(code).ok()).unwrap_or_default(),
            reason: text(object, "reason"),
            message: text(object, "message"),
            kind: text(details, "kind"),
            name: text(details, "name"),
            causes: details["causes"].as_array().into_iter().flatten().map(cause).collect(),
            context: None,
        }
    }

    /// Creates a status for an error response whose body is not a Kubernetes `Status`.
    pub(crate) fn from_http(code: u16, body: &str) -> Self {
        let message = match body.trim() {
            "" => format!("the server responded with HTTP status {code}"),
            body => format!("the server responded with HTTP status {code}: {body}"),
        };
        Self { code, message, ..Self::default() }
    }

    fn line(&self) -> String {
        if self.reason == "Invalid" && !self.causes.is_empty() {
            return self.invalid();
        }
        let reason = if self.reason.is_empty() { String::new() } else { format!(" ({})", self.reason) };
        let context = self.context.as_deref().map(|context| format!("{context}: ")).unwrap_or_default();
        format!("Error from server{reason}: {context}{}", self.message)
    }

    fn invalid(&self) -> String {
        let subject = match (self.kind.as_str(), self.name.as_str()) {
            ("", "") => "request".to_owned(),
            (kind, name) => format!("{kind} {name:?}"),
        };
        let mut list: Vec<String> = Vec::new();
        for Cause { field, message, .. } in &self.causes {
            let line = if field.is_empty() { message.clone() } else { format!("{field}: {message}") };
            if !list.contains(&line) {
                list.push(line);
            }
        }
        match list.as_slice() {
            [only] => format!("The {subject} is invalid: {only}"),
            _ => format!("The {subject} is invalid: \n* {}", list.join("\n* ")),
        }
    }
}

impl Failure {
    /// Creates a failure from a human-readable message.
    pub(crate) fn other(message: impl Display) -> Self {
        Self::Other(message.to_string())
    }

    /// Returns whether the server responded with 404.
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Self::Server(status) if status.code == 404)
    }

    /// Adds the failed operation as context, such as `error when creating "pod.yaml"`.
    pub(crate) fn with_context(mut self, context: String) -> Self {
        if let Self::Server(status) = &mut self {
            status.context = Some(context);
        }
        self
    }

    /// Prints the failure to stderr.
    pub(crate) fn report(&self) {
        match self {
            Self::Server(status) => {
                for line in status.line().lines() {
                    err(printable(line));
                }
            }
            Self::NoAgent { socket, error } => err(format_args!(
                "error: cannot connect to the agent at {}: {error}; start one with `husk agent`, or set --socket or HUSK_SOCKET",
                socket.display()
            )),
            Self::Other(message) => {
                let message: Vec<String> = message.lines().map(printable).collect();
                err(format_args!("error: {}", message.join("\n")));
            }
            Self::Reported | Self::Exit(_) | Self::BrokenPipe => {}
        }
    }
}

/// Runs `work` for each item. A failure is printed and does not stop the remaining items, unless they would fail in the
/// same way.
pub(crate) async fn for_each_reporting<T>(
    all: impl IntoIterator<Item = T>,
    mut work: impl AsyncFnMut(T) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut has_failed = false;
    for one in all {
        match work(one).await {
            Ok(()) => {}
            Err(error @ (Failure::BrokenPipe | Failure::NoAgent { .. })) => return Err(error),
            Err(error) => {
                error.report();
                has_failed = true;
            }
        }
    }
    if has_failed { Err(Failure::Reported) } else { Ok(()) }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::BrokenPipe,
            _ => Self::Other(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn server_errors_match_kubectl_format() {
        let status = |reason: &str, causes: Value| {
            Status::from_json(&json!({
                "kind": "Status", "code": 422, "reason": reason, "message": "all of it",
                "details": {"kind": "Pod", "name": "web", "causes": causes},
            }))
        };
        assert_eq!(status("NotFound", json!([])).line(), "Error from server (NotFound): all of it");
        assert_eq!(Status::from_http(502, " ").line(), "Error from server: the server responded with HTTP status 502");
        let one = json!([{"field": "spec.a", "message": "Required value"}]);
        assert_eq!(status("Invalid", one).line(), "The Pod \"web\" is invalid: spec.a: Required value");
        let two =
            json!([{"field": "a", "message": "x"}, {"field": "b", "message": "y"}, {"field": "a", "message": "x"}]);
        assert_eq!(status("Invalid", two).line(), "The Pod \"web\" is invalid: \n* a: x\n* b: y");
        let context =
            Failure::Server(Box::new(status("BadRequest", json!([])))).with_context("error when creating \"p\"".into());
        let Failure::Server(context) = context else { panic!("expected a server failure") };
        assert_eq!(context.line(), "Error from server (BadRequest): error when creating \"p\": all of it");
    }
}
