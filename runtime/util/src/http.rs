//! Parts of HTTP that several clients need.

use std::io;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// The `User-Agent` header of downloads and of requests for a tunnel.
pub const USER_AGENT: &str = concat!("husk/", env!("CARGO_PKG_VERSION"));
/// Maximum size of a proxy's response to `CONNECT`, in bytes.
const MAX_TUNNEL_RESPONSE: usize = 8 << 10;
/// All characters except for the unreserved ones of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Percent-encodes a path segment or the value of a query parameter.
pub fn percent_encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

/// The response of a proxy to `CONNECT`.
#[derive(Debug, PartialEq, Eq)]
pub enum Tunnel {
    /// The stream now leads to the server.
    Open,
    /// The response is incomplete or not a success. Holds its first line.
    Refused(String),
}

/// Asks a proxy for a tunnel to `authority` (RFC 9110, section 9.3.6). The caller sets the deadline.
pub async fn open_tunnel<S>(stream: &mut S, authority: &str, credentials: Option<&[u8]>) -> io::Result<Tunnel>
where
    S: AsyncRead + AsyncWrite + Unpin + ?Sized,
{
    let mut request =
        format!("CONNECT {authority} HTTP/1.1\r\nHost: {authority}\r\nUser-Agent: {USER_AGENT}\r\n").into_bytes();
    if let Some(credentials) = credentials {
        request.extend([b"Proxy-Authorization: ", credentials, b"\r\n"].concat());
    }
    request.extend(b"\r\n");
    stream.write_all(&request).await?;
    stream.flush().await?;

    // Single bytes are read, so that the server's data stays in the stream.
    let mut response = Vec::new();
    let mut byte = [0];
    while !response.ends_with(b"\r\n\r\n") && response.len() < MAX_TUNNEL_RESPONSE && stream.read(&mut byte).await? > 0
    {
        response.extend(byte);
    }

    let response = String::from_utf8_lossy(&response);
    let line = response.lines().next().unwrap_or_default();
    let is_success = line.split(' ').nth(1).is_some_and(|code| code.len() == 3 && code.starts_with('2'));
    Ok(if is_success && response.ends_with("\r\n\r\n") { Tunnel::Open } else { Tunnel::Refused(line.to_owned()) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn tunnel_needs_a_complete_success() {
        let refused = |line: &str| Tunnel::Refused(line.to_owned());
        let endless = format!("HTTP/1.1 200 OK\r\n{}", "x".repeat(MAX_TUNNEL_RESPONSE));
        for (response, expected, unread) in [
            ("HTTP/1.0 204 Fine\r\nVia: a\r\n\r\ndata", Tunnel::Open, 4),
            ("HTTP/1.1 407 Who\r\n\r\n", refused("HTTP/1.1 407 Who"), 0),
            ("HTTP/1.1 200 OK\r\n", refused("HTTP/1.1 200 OK"), 0),
            (&endless, refused("HTTP/1.1 200 OK"), 17),
            ("", refused(""), 0),
        ] {
            let mut stream = tokio::io::join(response.as_bytes(), Vec::new());
            assert_eq!(open_tunnel(&mut stream, "a:1", Some(b"Basic x")).await.expect("in memory"), expected);
            assert_eq!(stream.reader().len(), unread);

            let headers = format!("Host: a:1\r\nUser-Agent: {USER_AGENT}\r\nProxy-Authorization: Basic x");
            assert_eq!(stream.writer(), format!("CONNECT a:1 HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes());
        }
    }
}
