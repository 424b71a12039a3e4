//! Reads a file from a web server, with the TLS settings of image pulls.

use std::io::{self, ErrorKind, Read};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use husk_util::{ReceiveWindow, Uplink};
use hyper::header::{AUTHORIZATION, CONTENT_RANGE, HeaderMap, HeaderValue, LOCATION, RANGE};
use hyper::{Method, StatusCode};
use tokio::runtime::Runtime;
use url::Url;

use super::http::{Client, Error, MAX_REDIRECTS, Response, take_credentials};
use super::proxy::ProxySettings;
use super::tls::{self, Trust};
use super::transport::root_cause;
use crate::message::one_line;

/// Maximum time to wait for a connection, a response or more data.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The content of a URL, as a blocking reader. It must not be used within a Tokio runtime.
///
/// Errors never contain the URL, which may hold a password or a signature.
#[derive(Debug)]
pub struct HttpFile {
    response: Response,
    window: ReceiveWindow,
    /// The unread part of the last chunk.
    chunk: Bytes,
    size: Option<u64>,
    runtime: Runtime,
}

impl HttpFile {
    /// Opens a URL at `offset`, following redirects. `ca` holds PEM certificates to trust besides the system's.
    ///
    /// If the server does not support ranges, the bytes before `offset` are received and dropped.
    pub fn open(url: &str, offset: u64, ca: Option<&str>) -> io::Result<Self> {
        Self::open_through(None, url, offset, ca)
    }

    /// Like [`open`](Self::open), with the proxy and the roots of `uplink`.
    pub(super) fn open_via(uplink: &Uplink, url: &str, offset: u64) -> io::Result<Self> {
        let roots = uplink.readable_roots();
        let ca = Some(roots.as_str());
        let Some(proxy) = ProxySettings::from_uplink(uplink) else { return Self::open_through(None, url, offset, ca) };

        // A fallback uplink may not reach the proxy.
        Self::open_through(Some(&proxy), url, offset, ca)
            .or_else(|error| Self::open_through(None, url, offset, ca).or(Err(error)))
    }

    fn open_through(proxy: Option<&ProxySettings>, url: &str, offset: u64, ca: Option<&str>) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let tls = tls::client_config(Trust::CaFileAndSystem, ca, None).map_err(invalid_input)?;
        let client = Client::new(tls, proxy).map_err(describe)?;

        let mut proxy_note = String::new();
        let response = runtime.block_on(get(&client, url, offset, &mut proxy_note)).map_err(describe);
        let response = response.map_err(|error| io::Error::new(error.kind(), format!("{error}{proxy_note}")))?;

        let (start, size) = match response.status() {
            StatusCode::OK => (0, response.content_length()),
            StatusCode::PARTIAL_CONTENT => content_range(&response)
                .filter(|(start, _)| *start <= offset)
                .ok_or_else(|| io::Error::other("the server responded with a range that was not requested"))?,
            status => {
                let is_transient = status.is_server_error() || matches!(status.as_u16(), 408 | 429);
                let kind = if is_transient { ErrorKind::Other } else { ErrorKind::NotFound };
                return Err(io::Error::new(kind, format!("the server responded with {status}{proxy_note}")));
            }
        };
        let mut file = Self { window: response.receive_window(), response, chunk: Bytes::new(), size, runtime };
        io::copy(&mut file.by_ref().take(offset - start), &mut io::sink())?;
        Ok(file)
    }

    /// Returns the size of the whole file in bytes, if the server has reported it.
    pub fn size(&self) -> Option<u64> {
        self.size
    }
}

impl Read for HttpFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            match self.runtime.block_on(self.response.chunk(TIMEOUT)).map_err(describe)? {
                Some(chunk) => self.chunk = chunk,
                None => return Ok(0),
            }
            self.window.record(self.chunk.len());
        }
        let length = buffer.len().min(self.chunk.len());
        self.chunk.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}

/// Requests a URL from `offset` and follows redirects. Its credentials are sent until a redirect leaves its origin.
/// Sets `proxy_note` to the [note](Client::proxy_note) of the last request.
async fn get(client: &Client, url: &str, offset: u64, proxy_note: &mut String) -> Result<Response, Error> {
    let mut url = Url::parse(url).map_err(Error::invalid)?;
    let mut headers = HeaderMap::new();
    if let Some(credentials) = take_credentials(&mut url) {
        headers.insert(AUTHORIZATION, credentials);
    }
    if offset > 0 {
        headers.insert(RANGE, HeaderValue::from_str(&format!("bytes={offset}-")).map_err(Error::invalid)?);
    }

    for _ in 0..=MAX_REDIRECTS {
        *proxy_note = client.proxy_note(&url);
        let response = client.send(Method::GET, &url, headers.clone(), Bytes::new(), TIMEOUT).await?;
        let is_redirect = matches!(response.status().as_u16(), 301..=303 | 307 | 308);
        let location = response.headers().get(LOCATION).filter(|_| is_redirect);
        let next = location.and_then(|location| url.join(str::from_utf8(location.as_bytes()).ok()?).ok());
        let Some(next) = next else { return Ok(response) };

        if next.origin() != url.origin() {
            headers.remove(AUTHORIZATION);
        }
        url = next;
    }
    Err(Error::invalid("too many redirects"))
}

/// Returns the first byte and the complete length in `Content-Range: bytes FIRST-LAST/LENGTH`.
fn content_range(response: &Response) -> Option<(u64, Option<u64>)> {
    let (_unit, range) = response.headers().get(CONTENT_RANGE)?.to_str().ok()?.split_once(' ')?;
    let (first, rest) = range.split_once('-')?;
    Some((first.parse().ok()?, rest.split_once('/')?.1.parse().ok()))
}

fn invalid_input(message: String) -> io::Error {
    io::Error::new(ErrorKind::InvalidInput, message)
}

pub(super) fn describe(error: Error) -> io::Error {
    let cause = root_cause(&error);
    let message = one_line(&cause.downcast_ref().map_or_else(|| cause.to_string(), tls::describe));
    match cause.downcast_ref::<tokio_rustls::rustls::Error>() {
        Some(tokio_rustls::rustls::Error::InvalidCertificate(_)) => {
            invalid_input(format!("{message} (check the clock, or add the server's CA to husk.network.caFiles)"))
        }
        Some(tokio_rustls::rustls::Error::InvalidMessage(_)) => {
            io::Error::other(format!("{message} (if the server does not use TLS, use an http:// URL)"))
        }
        _ if matches!(error, Error::Invalid(_)) => invalid_input(message),
        _ => io::Error::other(message),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;

    use super::*;

    /// Reads from offset 4 of a server that sends `response`. Returns the request, and the size and the content.
    fn fetch(response: &'static str) -> (String, io::Result<(Option<u64>, String)>) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}/file?secret", listener.local_addr().expect("an address"));
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a connection");
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let request: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            stream.write_all(response.as_bytes()).expect("written");
            request.join("\n")
        });
        let read = HttpFile::open(&url, 4, None).and_then(|file| Ok((file.size(), io::read_to_string(file)?)));
        (server.join().expect("a request"), read)
    }

    #[test]
    fn offset_works_with_and_without_ranges() {
        for response in [
            "HTTP/1.1 206 Partial Content\r\nContent-Range: bytes 4-9/10\r\nContent-Length: 6\r\n\r\n456789",
            "HTTP/1.1 206 Partial Content\r\nContent-Range: bytes 2-9/10\r\nContent-Length: 8\r\n\r\n23456789",
            "HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\n0123456789",
        ] {
            let (request, read) = fetch(response);
            assert!(request.contains("range: bytes=4-"), "{request}");
            assert_eq!(read.expect(response), (Some(10), "456789".to_owned()));
        }
    }

    #[test]
    fn failures_are_classified_without_url() {
        for (response, kind) in [
            ("HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n", ErrorKind::NotFound),
            ("HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n", ErrorKind::Other),
            ("HTTP/1.1 206 Partial Content\r\nContent-Range: bytes 5-9/10\r\n\r\n56789", ErrorKind::Other),
            ("HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\n012345", ErrorKind::Other),
        ] {
            let error = fetch(response).1.expect_err(response);
            assert_eq!(error.kind(), kind, "{error}");
            assert!(!error.to_string().contains("secret"), "{error}");
        }
    }
}
