//! The subset of HTTP/1.1 requests and responses that a small server needs.

use std::time::Duration;

/// The head of a request. Bodies are not read, because these guests only serve content.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// The method, such as `GET`.
    pub method: String,
    /// The undecoded path, without the query.
    pub path: String,
    /// The query string, without the question mark.
    pub query: String,
    /// The protocol version, such as `HTTP/1.1`.
    pub version: String,
    /// The headers, with lower-case names.
    pub headers: Vec<(String, String)>,
}

/// The error status with which to answer a malformed request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rejected(pub u16);

/// Maximum size of a request head, in bytes.
pub const MAX_HEAD: usize = 16 * 1024;

impl Request {
    /// Parses a request head at the start of `bytes`. Returns it with its length, or `None` if it is incomplete.
    pub fn parse(bytes: &[u8]) -> Result<Option<(Request, usize)>, Rejected> {
        let end = bytes.windows(4).position(|window| window == b"\r\n\r\n");
        let Some(end) = end.filter(|end| *end <= MAX_HEAD) else {
            return if bytes.len() > MAX_HEAD { Err(Rejected(431)) } else { Ok(None) };
        };
        let head = std::str::from_utf8(&bytes[..end]).map_err(|_| Rejected(400))?;
        let mut lines = head.split("\r\n");
        let mut parts = lines.next().unwrap_or_default().split(' ');
        let (Some(method), Some(target), Some(version), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(Rejected(400));
        };
        if !target.starts_with('/') {
            return Err(Rejected(400));
        }
        if !version.starts_with("HTTP/1.") {
            return Err(Rejected(505));
        }
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut headers = Vec::new();
        for line in lines {
            let (name, value) = line.split_once(':').ok_or(Rejected(400))?;
            headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
        }
        let request = Request {
            method: method.to_owned(),
            path: path.to_owned(),
            query: query.to_owned(),
            version: version.to_owned(),
            headers,
        };
        Ok(Some((request, end + 4)))
    }

    /// Returns the value of the header with the given lower-case name.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// Returns the percent-decoded path, or `None` if an escape is malformed or the result is not UTF-8.
    pub fn decoded_path(&self) -> Option<String> {
        let mut bytes = Vec::new();
        let mut rest = self.path.bytes();
        while let Some(byte) = rest.next() {
            if byte != b'%' {
                bytes.push(byte);
                continue;
            }
            let digits = [rest.next()?, rest.next()?];
            bytes.push(u8::from_str_radix(std::str::from_utf8(&digits).ok()?, 16).ok()?);
        }
        String::from_utf8(bytes).ok()
    }

    /// Returns whether the connection may serve another request.
    pub(crate) fn keeps_alive(&self) -> bool {
        let connection = self.header("connection").unwrap_or_default().to_ascii_lowercase();
        let has_body = self.header("content-length").is_some_and(|length| length != "0")
            || self.header("transfer-encoding").is_some();
        // An unread body would be parsed as the next request.
        !has_body && if self.version == "HTTP/1.0" { connection == "keep-alive" } else { connection != "close" }
    }
}

/// An HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// The status code, such as 200.
    pub status: u16,
    /// The content type, such as `text/html`.
    pub content_type: &'static str,
    /// Headers in addition to those that every response has.
    pub headers: Vec<(&'static str, String)>,
    /// The body.
    pub body: Vec<u8>,
    /// Delay before the response is sent.
    pub delay: Duration,
}

impl Response {
    /// Creates a plain-text response.
    pub fn text(status: u16, body: impl Into<Vec<u8>>) -> Response {
        Response::new(status, "text/plain; charset=utf-8", body)
    }

    /// Creates a response with the given content type.
    pub fn new(status: u16, content_type: &'static str, body: impl Into<Vec<u8>>) -> Response {
        Response { status, content_type, headers: Vec::new(), body: body.into(), delay: Duration::ZERO }
    }

    /// Creates a response whose body is just the status code and reason.
    pub fn status(status: u16) -> Response {
        Response::text(status, format!("{status} {}\n", reason(status)))
    }

    /// Serialises the response.
    pub fn to_bytes(&self, with_body: bool, keeps_alive: bool) -> Vec<u8> {
        let connection = if keeps_alive { "keep-alive" } else { "close" };
        let mut text = format!(
            "HTTP/1.1 {} {}\r\nContent-Type: {}\r\nContent-Length: {}\r\nConnection: {connection}\r\n",
            self.status,
            reason(self.status),
            self.content_type,
            self.body.len(),
        );
        for (name, value) in &self.headers {
            text.push_str(&format!("{name}: {value}\r\n"));
        }
        text.push_str("\r\n");
        let mut bytes = text.into_bytes();
        if with_body {
            bytes.extend(&self.body);
        }
        bytes
    }
}

/// Returns the reason phrase of a status code, such as `Not Found`.
pub fn reason(status: u16) -> &'static str {
    match status {
        200 => "OK",
        201 => "Created",
        202 => "Accepted",
        204 => "No Content",
        206 => "Partial Content",
        301 => "Moved Permanently",
        302 => "Found",
        303 => "See Other",
        304 => "Not Modified",
        307 => "Temporary Redirect",
        308 => "Permanent Redirect",
        400 => "Bad Request",
        401 => "Unauthorized",
        403 => "Forbidden",
        404 => "Not Found",
        405 => "Method Not Allowed",
        408 => "Request Timeout",
        409 => "Conflict",
        410 => "Gone",
        413 => "Content Too Large",
        415 => "Unsupported Media Type",
        422 => "Unprocessable Content",
        429 => "Too Many Requests",
        431 => "Request Header Fields Too Large",
        500 => "Internal Server Error",
        501 => "Not Implemented",
        502 => "Bad Gateway",
        503 => "Service Unavailable",
        504 => "Gateway Timeout",
        505 => "HTTP Version Not Supported",
        _ => "Unknown",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_heads_are_parsed_or_rejected() {
        let (request, length) = Request::parse(b"GET /a%20b?x=1 HTTP/1.1\r\nHost: h\r\n\r\nrest").unwrap().unwrap();
        assert_eq!((request.path.as_str(), request.query.as_str(), length), ("/a%20b", "x=1", 36));
        assert_eq!((request.header("host"), request.decoded_path().as_deref()), (Some("h"), Some("/a b")));
        assert!(request.keeps_alive());
        assert_eq!(Request::parse(b"GET / HTTP/1.1\r\n"), Ok(None));
        for (head, status) in [
            (&b"GET /\r\n\r\n"[..], 400),
            (b"GET / HTTP/2\r\n\r\n", 505),
            (b"GET http://x/ HTTP/1.1\r\n\r\n", 400),
            (b"GET / HTTP/1.1\r\nno colon\r\n\r\n", 400),
            (&[b'x'; MAX_HEAD + 1], 431),
        ] {
            assert_eq!(Request::parse(head), Err(Rejected(status)));
        }
        let (request, _) = Request::parse(b"GET /%zz HTTP/1.0\r\n\r\n").unwrap().unwrap();
        assert_eq!((request.decoded_path(), request.keeps_alive()), (None, false));
    }
}
