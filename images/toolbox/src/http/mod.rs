//! The HTTP client behind `curl` and `wget`.
//!
//! A component sends requests through `wasi:http`, so that the node performs TLS and applies its proxy settings. Other
//! builds use a socket. So does a plain request with a header that `wasi:http` forbids, such as `Host`.

mod socket;
mod url;
#[cfg(target_env = "p2")]
mod wasi;

use std::fs::File;
use std::io::{self, Read};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use guest_support::net;

use crate::shell::watch::{Stop, Watch};
pub(crate) use url::Url;

/// Maximum number of body bytes that are read or written at once.
const CHUNK_BYTES: usize = 32 * 1024;

/// The remedy for a certificate that is not trusted.
pub(crate) const TRUST_REMEDY: &str = "the node verifies certificates; add the CA to its setting husk.network.caFiles";

/// The reason that a request failed.
#[derive(Debug)]
#[cfg_attr(not(target_env = "p2"), allow(dead_code, reason = "only wasi:http performs TLS"))]
pub(crate) enum Error {
    Stopped(Stop),
    /// This build cannot send the request.
    Unsupported(String),
    /// The URL or a header is malformed.
    Invalid(String),
    Resolve(String),
    Connect(String),
    Tls(String),
    Certificate,
    /// The file with the request body cannot be read.
    Upload(io::Error),
    /// The server closed the connection without a response.
    EmptyReply,
    /// The response body ended early.
    Incomplete,
    /// The response is malformed, or the connection failed during the exchange.
    Receive(String),
}

impl From<Stop> for Error {
    fn from(stop: Stop) -> Self {
        Self::Stopped(stop)
    }
}

/// The body of a request.
#[derive(Clone)]
pub(crate) enum Body {
    Bytes(Vec<u8>),
    File(PathBuf),
}

/// The header fields of a message, in order.
#[derive(Clone, Default)]
pub(crate) struct Headers(pub(crate) Vec<(String, String)>);

impl Headers {
    /// Returns the value of the first field with this name.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
    }

    /// Adds a field given as `Name: value`. Ignores a line without a colon.
    pub(crate) fn add_line(&mut self, line: &str) {
        self.0.extend(line.split_once(':').map(|(name, value)| (name.to_owned(), value.trim().to_owned())));
    }

    /// Adds a field unless one with this name exists.
    pub(crate) fn add_default(&mut self, name: &str, value: &str) {
        if self.get(name).is_none() {
            self.0.push((name.to_owned(), value.to_owned()));
        }
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.0.retain(|(known, _)| !known.eq_ignore_ascii_case(name));
    }
}

/// An HTTP request.
#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) method: String,
    pub(crate) url: Url,
    pub(crate) headers: Headers,
    pub(crate) body: Option<Body>,
    pub(crate) connect_timeout: Option<Duration>,
    /// The local address, which only a direct `http` request can have.
    pub(crate) source: Option<IpAddr>,
    /// Whether an `http` request uses a socket, which bypasses any proxy. An `https` request needs the node for TLS.
    #[cfg_attr(not(target_env = "p2"), allow(dead_code, reason = "only wasi:http uses a proxy"))]
    pub(crate) is_direct: bool,
}

/// An HTTP response whose body has not been read yet.
pub(crate) struct Response {
    /// The status line, such as `HTTP/1.1 200 OK`.
    pub(crate) status_line: String,
    pub(crate) code: u16,
    pub(crate) headers: Headers,
    pub(crate) body: Box<dyn ResponseBody>,
}

/// The body of a response.
pub(crate) trait ResponseBody {
    /// Waits for the next bytes. Returns `None` at the end of the body.
    fn next(&mut self, watch: &mut Watch<'_>) -> Result<Option<Vec<u8>>, Error>;
}

impl Response {
    /// Returns the target of a redirect.
    pub(crate) fn redirect(&self) -> Option<&str> {
        self.headers.get("location").filter(|_| matches!(self.code, 301 | 302 | 303 | 307 | 308))
    }
}

impl Request {
    /// Changes the URL to the target of a redirect. Credentials are not passed on to another origin.
    pub(crate) fn redirect(&mut self, location: &str) -> Result<(), Error> {
        let url = self.url.join(location)?;
        if !url.has_same_origin(&self.url) {
            for name in ["Authorization", "Cookie", "Host"] {
                self.headers.remove(name);
            }
        }
        self.url = url;
        Ok(())
    }

    /// Sends the request and waits for the head of the response.
    pub(crate) fn send(&self, watch: &mut Watch<'_>) -> Result<Response, Error> {
        let mut headers = self.headers.clone();
        // The transport determines the framing and the lifetime of the connection.
        for name in ["Connection", "Keep-Alive", "Transfer-Encoding", "Content-Length"] {
            headers.remove(name);
        }
        let (length, upload): (u64, Box<dyn Read>) = match &self.body {
            None => (0, Box::new(io::empty())),
            Some(Body::Bytes(bytes)) => (bytes.len() as u64, Box::new(io::Cursor::new(bytes.clone()))),
            Some(Body::File(path)) => {
                let file = File::open(path).map_err(Error::Upload)?;
                let length = file.metadata().map_err(Error::Upload)?.len();
                (length, Box::new(file.take(length)))
            }
        };
        if self.body.is_some() || matches!(self.method.as_str(), "POST" | "PUT") {
            headers.add_default("Content-Length", &length.to_string());
        }
        if let Some(credentials) = &self.url.credentials {
            headers.add_default("Authorization", &basic_authorization(credentials));
        }
        let is_token = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
        if !is_token(&self.method) {
            return Err(Error::Invalid(format!("invalid method '{}'", self.method)));
        }
        if let Some((name, _)) = headers.0.iter().find(|(name, value)| !is_token(name) || value.contains(['\r', '\n']))
        {
            return Err(Error::Invalid(format!("invalid header '{name}'")));
        }
        if self.source.is_some() && self.url.is_https {
            return Err(Error::Unsupported("https: the node selects the local address; omit --interface".to_owned()));
        }
        #[cfg(target_env = "p2")]
        match wasi::fields(&headers) {
            Ok(_) if self.is_direct && !self.url.is_https => {}
            Ok(fields) => return wasi::send(self, fields, (length > 0).then_some(upload), watch),
            Err(Error::Unsupported(_)) if !self.url.is_https => {}
            Err(error) => return Err(error),
        }
        if self.url.is_https {
            return Err(Error::Unsupported("https: only plain HTTP is supported without wasi:http".to_owned()));
        }
        socket::send(self, headers, upload, watch)
    }
}

/// Returns the value of an `Authorization` header for `USER:PASSWORD`.
pub(crate) fn basic_authorization(credentials: &[u8]) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(credentials))
}

/// Reads the next part of a request body. Returns an empty vector at its end.
fn read_upload(upload: &mut dyn Read, limit: usize) -> Result<Vec<u8>, Error> {
    let mut bytes = vec![0; limit.min(CHUNK_BYTES)];
    let count = upload.read(&mut bytes).map_err(Error::Upload)?;
    bytes.truncate(count);
    Ok(bytes)
}

fn resolve_error(error: &net::Error) -> Error {
    Error::Resolve(error.to_string())
}
