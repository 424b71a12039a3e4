//! HTTP through `wasi:http/outgoing-handler`.

use std::io::Read;
use std::time::Duration;

use guest_support::http::reason;
use guest_support::net::{self, CHECK_PERIOD};
use wasip2::clocks::monotonic_clock::subscribe_duration;
use wasip2::http::outgoing_handler;
use wasip2::http::types::{
    ErrorCode, Fields, HeaderError, IncomingBody, Method, OutgoingBody, OutgoingRequest, RequestOptions, Scheme,
    http_error_code,
};
use wasip2::io::poll::{Pollable, poll};
use wasip2::io::streams::{InputStream, OutputStream, StreamError};

use super::{CHUNK_BYTES, Error, Headers, Request, Response, ResponseBody, read_upload, resolve_error};
use crate::shell::watch::{Stop, Watch};

/// A request body that is being sent. A stream precedes its body, because it must be dropped first.
struct Upload {
    stream: OutputStream,
    body: OutgoingBody,
    source: Box<dyn Read>,
}

/// A response body that is being received.
struct Download {
    stream: InputStream,
    _body: IncomingBody,
    /// The rest of the request body. A server may respond before it has read all of it.
    upload: Option<Upload>,
}

/// Converts the headers. Returns [`Error::Unsupported`] if the host forbids one of them.
pub(super) fn fields(headers: &Headers) -> Result<Fields, Error> {
    let fields = Fields::new();
    for (name, value) in &headers.0 {
        fields.append(name, value.as_bytes()).map_err(|error| match error {
            HeaderError::Forbidden => {
                Error::Unsupported(format!("the header {name} cannot be set with https; remove it or use http"))
            }
            _ => Error::Invalid(format!("invalid header '{name}'")),
        })?;
    }
    Ok(fields)
}

pub(super) fn send(
    request: &Request,
    fields: Fields,
    source: Option<Box<dyn Read>>,
    watch: &mut Watch<'_>,
) -> Result<Response, Error> {
    let (url, outgoing) = (&request.url, OutgoingRequest::new(fields));
    let method = match request.method.as_str() {
        "GET" => Method::Get,
        "HEAD" => Method::Head,
        "POST" => Method::Post,
        "PUT" => Method::Put,
        other => Method::Other(other.to_owned()),
    };
    outgoing
        .set_method(&method)
        .and(outgoing.set_scheme(Some(if url.is_https { &Scheme::Https } else { &Scheme::Http })))
        .and(outgoing.set_authority(Some(&url.authority)))
        .and(outgoing.set_path_with_query(Some(&url.path)))
        .map_err(|()| Error::Invalid(format!("invalid request '{} {url}'", request.method)))?;
    let mut upload = source.map(|source| {
        let body = outgoing.body().expect("first call");
        Upload { stream: body.write().expect("first call"), body, source }
    });
    let options = RequestOptions::new();
    // If the host does not support this timeout, its own applies.
    let _ = options.set_connect_timeout(request.connect_timeout.map(nanoseconds));
    let future = outgoing_handler::handle(outgoing, Some(options)).map_err(error)?;
    let response = loop {
        match future.get() {
            Some(result) => break result.expect("first call").map_err(error)?,
            None => wait(&future.subscribe(), &mut upload, watch)?,
        }
    };
    watch.progress();
    let code = response.status();
    let entries = response.headers().entries().into_iter();
    let headers = Headers(entries.map(|(name, value)| (name, String::from_utf8_lossy(&value).into_owned())).collect());
    let body = response.consume().expect("first call");
    let download = Download { stream: body.stream().expect("first call"), _body: body, upload };
    // wasi:http exposes neither the protocol version nor the reason phrase.
    Ok(Response { status_line: format!("HTTP/1.1 {code} {}", reason(code)), code, headers, body: Box::new(download) })
}

/// Waits for `event`, for at most [`CHECK_PERIOD`], and sends a part of the request body if there is room.
fn wait(event: &Pollable, upload: &mut Option<Upload>, watch: &mut Watch<'_>) -> Result<(), Error> {
    let timer = subscribe_duration(nanoseconds(watch.check()?.min(CHECK_PERIOD)));
    let Some(Upload { stream, source, .. }) = upload else {
        poll(&[event, &timer]);
        return Ok(());
    };
    poll(&[event, &timer, &stream.subscribe()]);
    let bytes = match stream.check_write() {
        Ok(0) => return Ok(()),
        Ok(room) => Some(read_upload(source, room.min(CHUNK_BYTES as u64) as usize)?),
        Err(_) => None,
    };
    watch.progress();
    // A failed upload is not an error here, because the response reports the cause.
    if bytes.is_none_or(|bytes| bytes.is_empty() || stream.write(&bytes).is_err())
        && let Some(Upload { stream, body, .. }) = upload.take()
    {
        drop(stream);
        let _ = OutgoingBody::finish(body, None);
    }
    Ok(())
}

impl ResponseBody for Download {
    fn next(&mut self, watch: &mut Watch<'_>) -> Result<Option<Vec<u8>>, Error> {
        loop {
            wait(&self.stream.subscribe(), &mut self.upload, watch)?;
            match self.stream.read(CHUNK_BYTES as u64) {
                Ok(bytes) if bytes.is_empty() => {}
                Ok(bytes) => {
                    watch.progress();
                    return Ok(Some(bytes));
                }
                Err(StreamError::Closed) => return Ok(None),
                Err(StreamError::LastOperationFailed(cause)) => {
                    return Err(match http_error_code(&cause).map(error) {
                        Some(timeout @ Error::Stopped(_)) => timeout,
                        _ => Error::Incomplete,
                    });
                }
            }
        }
    }
}

fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

fn error(code: ErrorCode) -> Error {
    let connect = |message: &str| Error::Connect(message.to_owned());
    match code {
        ErrorCode::DnsTimeout => resolve_error(&net::Error::TEMPORARY_FAILURE),
        ErrorCode::DnsError(cause) => Error::Resolve(cause.rcode.unwrap_or_else(|| "Name does not resolve".to_owned())),
        ErrorCode::DestinationNotFound => resolve_error(&net::Error::NameNotFound),
        ErrorCode::DestinationIpProhibited | ErrorCode::HttpRequestDenied => connect("Permission denied"),
        ErrorCode::DestinationUnavailable | ErrorCode::DestinationIpUnroutable => connect("Host is unreachable"),
        ErrorCode::ConnectionRefused => connect("Connection refused"),
        ErrorCode::ConnectionLimitReached => connect("Too many connections"),
        ErrorCode::ConnectionTimeout
        | ErrorCode::ConnectionReadTimeout
        | ErrorCode::ConnectionWriteTimeout
        | ErrorCode::HttpResponseTimeout => Stop::Timeout.into(),
        ErrorCode::TlsCertificateError => Error::Certificate,
        ErrorCode::TlsProtocolError => Error::Tls("protocol error".to_owned()),
        ErrorCode::TlsAlertReceived(alert) => {
            Error::Tls(alert.alert_message.unwrap_or_else(|| "alert received".to_owned()))
        }
        ErrorCode::ConnectionTerminated | ErrorCode::HttpResponseIncomplete => Error::EmptyReply,
        ErrorCode::HttpProtocolError => Error::Receive("HTTP protocol error".to_owned()),
        ErrorCode::InternalError(Some(message)) => Error::Receive(message),
        other => Error::Receive(other.to_string()),
    }
}
