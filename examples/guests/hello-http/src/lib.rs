//! An HTTP server without a socket: the node accepts the connections and calls the handler in a new instance for each
//! request.
//!
//! | Path | Response |
//! |---|---|
//! | `/` | A greeting |
//! | `/echo` | The request body, streamed |
//! | `/upstream` | The response from the URL in the environment variable `UPSTREAM_URL` |

#![forbid(unsafe_code)]

use std::io::Write;

use wasip2::exports::http::incoming_handler::Guest;
use wasip2::http::outgoing_handler;
use wasip2::http::types::{
    ErrorCode, Fields, IncomingBody, IncomingRequest, IncomingResponse, OutgoingBody, OutgoingRequest,
    OutgoingResponse, ResponseOutparam, Scheme,
};
use wasip2::io::streams::{OutputStream, StreamError};

/// The implementation of `wasi:http/incoming-handler`.
pub struct Server;

#[cfg(target_family = "wasm")]
wasip2::http::proxy::export!(Server);

impl Guest for Server {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        let target = request.path_with_query().unwrap_or_default();
        match target.split('?').next().unwrap_or_default() {
            "/" => respond_text(out, 200, "Hello from wasi:http\n"),
            "/echo" => respond(out, 200, |output| copy(&request.consume().expect("first call"), output)),
            "/upstream" => match std::env::var("UPSTREAM_URL").map(|url| get(&url)) {
                Ok(Ok(response)) => {
                    respond(out, response.status(), |output| copy(&response.consume().expect("first call"), output));
                }
                Ok(Err(code)) => respond_text(out, 502, &format!("the upstream request failed: {code}\n")),
                Err(_) => respond_text(out, 500, "UPSTREAM_URL is not set; add it to the container's env\n"),
            },
            _ => respond_text(out, 404, "not found\n"),
        }
    }
}

/// Sends a GET request and waits for the head of the response. The node resolves the name and performs TLS.
fn get(url: &str) -> Result<IncomingResponse, ErrorCode> {
    let (scheme, rest) = match url.split_once("://") {
        Some(("http", rest)) => (Scheme::Http, rest),
        Some(("https", rest)) => (Scheme::Https, rest),
        _ => return Err(ErrorCode::HttpRequestUriInvalid),
    };
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let request = OutgoingRequest::new(Fields::new());
    request
        .set_scheme(Some(&scheme))
        .and(request.set_authority(Some(authority)))
        .and(request.set_path_with_query(Some(&format!("/{path}"))))
        .map_err(|()| ErrorCode::HttpRequestUriInvalid)?;
    let response = outgoing_handler::handle(request, None)?;
    response.subscribe().block();
    response.get().expect("the response is ready").expect("first call")
}

/// Sends the head of a response, then calls `write`, which returns whether it wrote the whole body.
fn respond(out: ResponseOutparam, status: u16, write: impl FnOnce(&mut OutputStream) -> bool) {
    let response = OutgoingResponse::new(Fields::new());
    response.set_status_code(status).expect("a valid status");
    let body = response.body().expect("first call");
    ResponseOutparam::set(out, Ok(response));
    // The stream must be dropped before its body is finished.
    let is_complete = write(&mut body.write().expect("first call"));
    // A body that is dropped unfinished aborts the response, so the client does not mistake it for a complete one.
    if is_complete {
        let _ = OutgoingBody::finish(body, None);
    }
}

fn respond_text(out: ResponseOutparam, status: u16, text: &str) {
    respond(out, status, |output| output.write_all(text.as_bytes()).is_ok());
}

/// Copies a body in chunks, so that its size does not affect memory use. Returns whether the copy is complete.
fn copy(body: &IncomingBody, output: &mut OutputStream) -> bool {
    let input = body.stream().expect("first call");
    loop {
        match input.blocking_read(64 * 1024) {
            Ok(chunk) if output.write_all(&chunk).is_ok() => {}
            Err(StreamError::Closed) => return true,
            _ => return false,
        }
    }
}
