//! A minimal HTTP/1.1 client for the API on the agent's socket.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;

/// An HTTP response.
#[derive(Debug)]
pub struct Response {
    /// Status code.
    pub code: u16,
    /// Status line and headers.
    pub head: String,
    /// Body, without any chunked encoding.
    pub body: String,
}

impl Response {
    /// Returns the values of the `Warning` headers.
    pub fn warnings(&self) -> Vec<&str> {
        self.head.lines().filter_map(|line| line.split_once(": ")).filter(is_warning).map(|(_, text)| text).collect()
    }

    /// Asserts that the request succeeded and returns the JSON body.
    pub fn ok(self) -> Value {
        assert!((200..300).contains(&self.code), "{self:?}");
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {}", self.body))
    }
}

fn is_warning((name, _): &(&str, &str)) -> bool {
    name.eq_ignore_ascii_case("warning")
}

/// Sends one request. Returns `None` if no server responds.
pub fn send_request(socket: &Path, method: &str, path: &str, body: Option<&Value>) -> Option<Response> {
    let stream = UnixStream::connect(socket).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
    send_request_over(stream, "", method, path, body)
}

/// Sends one request over any connection. `more` contains additional header lines.
pub fn send_request_over(
    mut stream: impl Read + Write,
    more: &str,
    method: &str,
    path: &str,
    body: Option<&Value>,
) -> Option<Response> {
    let body = body.map(Value::to_string).unwrap_or_default();
    let content_type = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
    let head = format!(
        "{method} {path} HTTP/1.1\r\nHost: husk\r\n{more}Connection: close\r\nContent-Type: {content_type}\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(body.as_bytes())).ok()?;
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).ok()?;
    let (head, body) = split_at(&bytes, b"\r\n\r\n")?;
    let code = head.split(' ').nth(1)?.parse().ok()?;
    let is_chunked = head.to_ascii_lowercase().contains("transfer-encoding: chunked");

    // A log may contain any bytes, so the chunks are joined before the text is decoded.
    let body = if is_chunked { decode_chunked(body) } else { body.to_vec() };
    Some(Response { code, head, body: String::from_utf8_lossy(&body).into_owned() })
}

/// Returns the text before the first `separator`, and the bytes after it.
fn split_at<'a>(bytes: &'a [u8], separator: &[u8]) -> Option<(String, &'a [u8])> {
    let end = bytes.windows(separator.len()).position(|window| window == separator)?;
    Some((String::from_utf8_lossy(&bytes[..end]).into_owned(), &bytes[end + separator.len()..]))
}

fn decode_chunked(mut chunks: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    while let Some((size, rest)) = split_at(chunks, b"\r\n") {
        let size = usize::from_str_radix(&size, 16).unwrap_or(0);
        let Some(chunk) = rest.get(..size).filter(|chunk| !chunk.is_empty()) else { break };
        body.extend_from_slice(chunk);
        chunks = rest.get(size + 2..).unwrap_or_default();
    }
    body
}
