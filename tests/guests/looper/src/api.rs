//! Requests to the Kubernetes API with the pod's token.

use std::io;

use wasip2::http::outgoing_handler::handle;
use wasip2::http::types::{Fields, IncomingResponse, Method, OutgoingBody, OutgoingRequest, Scheme};

pub(crate) struct Api {
    authorization: String,
}

fn failed(error: impl std::fmt::Debug) -> io::Error {
    io::Error::other(format!("{error:?}"))
}

impl Api {
    pub(crate) fn new() -> io::Result<Self> {
        let token = std::fs::read_to_string("/var/run/secrets/kubernetes.io/serviceaccount/token")?;
        Ok(Self { authorization: format!("Bearer {token}") })
    }

    /// Sends a request, and returns its successful response without reading the body.
    pub(crate) fn send(&self, method: &str, path: &str, content: &str) -> io::Result<IncomingResponse> {
        let media_type = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let headers = Fields::new();
        headers.append("authorization", self.authorization.as_bytes()).map_err(failed)?;
        headers.append("content-type", media_type.as_bytes()).map_err(failed)?;

        let request = OutgoingRequest::new(headers);
        request.set_method(&Method::Other(method.into())).map_err(failed)?;
        request.set_scheme(Some(&Scheme::Https)).map_err(failed)?;
        request.set_authority(Some("kubernetes.default.svc")).map_err(failed)?;
        request.set_path_with_query(Some(path)).map_err(failed)?;

        let body = request.body().map_err(failed)?;
        let pending = handle(request, None).map_err(failed)?;
        if !content.is_empty() {
            body.write().map_err(failed)?.blocking_write_and_flush(content.as_bytes()).map_err(failed)?;
        }
        OutgoingBody::finish(body, None).map_err(failed)?;

        pending.subscribe().block();
        let response = pending.get().ok_or(io::ErrorKind::WouldBlock)?.map_err(failed)?.map_err(failed)?;
        match response.status() {
            200..300 => Ok(response),
            status => Err(io::Error::other(format!("status {status}"))),
        }
    }

    /// Sends a request, and reads its response to the end.
    pub(crate) fn call(&self, method: &str, path: &str, content: &str) -> io::Result<()> {
        copy_body(&self.send(method, path, content)?, &mut io::sink())
    }
}

/// Reads a response to the end.
pub(crate) fn copy_body(response: &IncomingResponse, output: &mut dyn io::Write) -> io::Result<()> {
    let body = response.consume().map_err(failed)?;
    let stream = body.stream().map_err(failed)?;

    while let Ok(part) = stream.blocking_read(64 << 10) {
        output.write_all(&part)?;
    }
    Ok(())
}
