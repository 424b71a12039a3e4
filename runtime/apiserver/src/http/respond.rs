//! Construction of HTTP responses.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use husk_util::payer;
use hyper::body::{Body, Frame, SizeHint};
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER};
use serde_json::Value;
use tokio::sync::mpsc;

use crate::backend::BoxFuture;
use crate::http::negotiate::Form;
use crate::status::ApiError;

/// An HTTP response.
pub type Response = hyper::Response<Payload>;

/// Maximum number of `Warning` headers in a response.
const MAX_WARNINGS: usize = 32;
/// Maximum length of a warning in characters. Longer ones are truncated.
const MAX_WARNING_LENGTH: usize = 512;

/// The body of a response.
#[derive(Debug)]
pub enum Payload {
    /// A complete body.
    Whole(Option<Bytes>),
    /// A streamed body, which ends when the sender is dropped.
    Stream(mpsc::Receiver<Bytes>),
}

impl Body for Payload {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let bytes = match &mut *self {
            Self::Whole(bytes) => Poll::Ready(bytes.take()),
            Self::Stream(receiver) => receiver.poll_recv(context),
        };
        bytes.map(|bytes| bytes.map(|bytes| Ok(Frame::data(bytes))))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Whole(None))
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Whole(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64)),
            Self::Stream(_) => SizeHint::default(),
        }
    }
}

/// Builds a JSON response.
pub(crate) fn json(code: u16, object: &Value) -> Response {
    // Serializing a `Value` cannot fail.
    bytes(code, "application/json", serde_json::to_vec(object).unwrap_or_default().into())
}

/// Builds a JSON or YAML response. Only the content type differs, because JSON is valid YAML.
pub(crate) fn in_form(code: u16, object: &Value, form: Form) -> Response {
    labelled_as(json(code, object), form)
}

/// Sets the content type of a JSON response to YAML if the client has asked for that.
pub(crate) fn labelled_as(mut response: Response, form: Form) -> Response {
    if form == Form::Yaml {
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/yaml"));
    }
    response
}

/// Builds a response from bytes and a content type.
pub(crate) fn bytes(code: u16, content_type: &'static str, bytes: Bytes) -> Response {
    typed(code, content_type, Payload::Whole(Some(bytes)))
}

/// Builds a streaming response.
pub(crate) fn stream(content_type: &'static str, receiver: mpsc::Receiver<Bytes>) -> Response {
    typed(200, content_type, Payload::Stream(receiver))
}

/// Runs the task of a streamed response or a session. It is boxed, so that all such tasks share the runtime's code.
/// It has the payer of its request.
pub(crate) fn spawn(task: BoxFuture<()>) {
    tokio::spawn(payer::paid_by(payer::current(), task));
}

/// Appends the JSON of a tree.
pub(crate) fn push_json(json: &mut Vec<u8>, value: &Value) {
    // Writing to a vector cannot fail.
    let _ = serde_json::to_writer(json, value);
}

/// Builds a `Status` response from an error.
pub(crate) fn error(error: &ApiError) -> Response {
    let mut response = json(error.code, &error.status());
    if let Some(seconds) = error.details.get("retryAfterSeconds").and_then(Value::as_u64) {
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
    }
    response
}

/// Adds warnings, which `kubectl` prints.
pub(crate) fn with_warnings(mut response: Response, warnings: &[String]) -> Response {
    for warning in warnings.iter().take(MAX_WARNINGS) {
        let text: String = warning.chars().filter(|c| !c.is_control()).take(MAX_WARNING_LENGTH).collect();
        let quoted = format!("299 - \"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
        if let Ok(value) = HeaderValue::from_bytes(quoted.as_bytes()) {
            response.headers_mut().append(HeaderName::from_static("warning"), value);
        }
    }
    response
}

fn typed(code: u16, content_type: &'static str, payload: Payload) -> Response {
    let mut response = Response::new(payload);
    *response.status_mut() = hyper::StatusCode::from_u16(code).unwrap_or(hyper::StatusCode::INTERNAL_SERVER_ERROR);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
    response
}
