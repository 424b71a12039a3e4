//! HTTP/1.1 over a TCP socket, without TLS.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::fd::AsRawFd;

use guest_support::net::{self, Interest};

use super::{CHUNK_BYTES, Error, Headers, Request, Response, ResponseBody, read_upload, resolve_error};
use crate::shell::strerror;
use crate::shell::watch::{Stop, Watch};

/// Maximum size of a response head or of a chunk header, in bytes.
const MAX_HEAD_BYTES: usize = 64 * 1024;

/// The way in which the end of a response body is marked.
enum Framing {
    /// The number of bytes that remain.
    Length(u64),
    /// The number of bytes that remain in the current chunk.
    Chunked(u64),
    Close,
}

struct Connection {
    stream: TcpStream,
    /// Bytes of the request that are ready to be sent. Empty once the request is complete.
    output: Vec<u8>,
    upload: Box<dyn Read>,
    input: Vec<u8>,
    framing: Framing,
}

pub(super) fn send(
    request: &Request,
    mut headers: Headers,
    upload: Box<dyn Read>,
    watch: &mut Watch<'_>,
) -> Result<Response, Error> {
    let stream = connect(request, watch)?;
    watch.progress();
    headers.add_default("Host", &request.url.authority);
    let mut head = format!("{} {} HTTP/1.1\r\n", request.method, request.url.path);
    head.extend(headers.0.iter().flat_map(|(name, value)| [name, ": ", value, "\r\n"]));
    head.push_str("Connection: close\r\n\r\n");
    let mut connection = Connection { stream, output: head.into(), upload, input: Vec::new(), framing: Framing::Close };
    if !connection.fill(watch)? {
        return Err(Error::EmptyReply);
    }
    let mut budget = MAX_HEAD_BYTES;
    loop {
        let status_line = connection.line(&mut budget, watch)?;
        let code = status_line.split(' ').nth(1).and_then(|code| code.parse().ok());
        let code = code.filter(|_| status_line.starts_with("HTTP/"));
        let code = code.ok_or_else(|| Error::Receive(format!("no HTTP: {status_line}")))?;
        let mut headers = Headers::default();
        while let Some(line) = Some(connection.line(&mut budget, watch)?).filter(|line| !line.is_empty()) {
            headers.add_line(&line);
        }
        connection.framing = match code {
            100 | 102..=199 => continue,
            _ if matches!(code, 204 | 304) || request.method == "HEAD" => Framing::Length(0),
            _ if headers.get("transfer-encoding").is_some_and(|coding| coding.eq_ignore_ascii_case("chunked")) => {
                Framing::Chunked(0)
            }
            _ => {
                headers.get("content-length").and_then(|text| text.parse().ok()).map_or(Framing::Close, Framing::Length)
            }
        };
        return Ok(Response { status_line, code, headers, body: Box::new(connection) });
    }
}

fn connect(request: &Request, watch: &Watch<'_>) -> Result<TcpStream, Error> {
    let addresses = match net::resolve(&request.url.host, &mut || watch.check().is_ok()) {
        Err(net::Error::Cancelled) => return Err(watch.stop().into()),
        result => result.map_err(|error| resolve_error(&error))?,
    };
    let left = watch.check()?;
    let timeout = request.connect_timeout.map_or(left, |timeout| timeout.min(left));
    let source = request.source.map(|address| (address, 0).into());
    let connected = net::connect(&addresses, request.url.port, source, Some(timeout), &mut || watch.check().is_ok());
    connected.map_err(|error| match error {
        net::Error::Cancelled => watch.stop().into(),
        net::Error::Io(error) if error.kind() == io::ErrorKind::TimedOut => Stop::Timeout.into(),
        error => Error::Connect(error.to_string()),
    })
}

impl Connection {
    /// Waits for more input, and sends the request meanwhile. Returns `false` if the server has closed the connection.
    fn fill(&mut self, watch: &mut Watch<'_>) -> Result<bool, Error> {
        let failed = |error| Error::Receive(strerror(&error));
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            let left = watch.check()?;
            let descriptor = self.stream.as_raw_fd();
            let interests = [(descriptor, Interest::Read), (descriptor, Interest::Write)];
            net::wait(&interests[..if self.output.is_empty() { 1 } else { 2 }], left).map_err(failed)?;
            if !self.output.is_empty() {
                match net::ready(self.stream.write(&self.output)) {
                    Ok(None | Some(0)) => {}
                    Ok(Some(count)) => {
                        watch.progress();
                        self.output.drain(..count);
                        if self.output.is_empty() {
                            self.output = read_upload(&mut self.upload, CHUNK_BYTES)?;
                        }
                    }
                    // The server may have responded without reading the whole request.
                    Err(_) => self.output.clear(),
                }
            }
            if let Some(count) = net::ready(self.stream.read(&mut buffer)).map_err(failed)? {
                watch.progress();
                self.input.extend(&buffer[..count]);
                return Ok(count > 0);
            }
        }
    }

    /// Reads a line of at most `budget` bytes, strips its terminator, and subtracts its length from `budget`.
    fn line(&mut self, budget: &mut usize, watch: &mut Watch<'_>) -> Result<String, Error> {
        loop {
            if let Some(end) = self.input.iter().take(*budget).position(|byte| *byte == b'\n') {
                let line = String::from_utf8_lossy(&self.input[..end]).trim_end_matches('\r').to_owned();
                self.input.drain(..=end);
                *budget -= end + 1;
                return Ok(line);
            }
            if self.input.len() >= *budget {
                return Err(Error::Receive("the response head is too large".to_owned()));
            }
            if !self.fill(watch)? {
                return Err(Error::Incomplete);
            }
        }
    }

    fn chunk_size(&mut self, watch: &mut Watch<'_>) -> Result<u64, Error> {
        let mut budget = MAX_HEAD_BYTES;
        loop {
            // An empty line is the end of the previous chunk.
            if let Some(line) = Some(self.line(&mut budget, watch)?).filter(|line| !line.is_empty()) {
                let size = line.split(';').next().unwrap_or_default().trim();
                return u64::from_str_radix(size, 16).map_err(|_| Error::Receive("bad chunk".to_owned()));
            }
        }
    }
}

impl ResponseBody for Connection {
    fn next(&mut self, watch: &mut Watch<'_>) -> Result<Option<Vec<u8>>, Error> {
        if let Framing::Chunked(0) = self.framing {
            self.framing = match self.chunk_size(watch)? {
                0 => Framing::Length(0),
                size => Framing::Chunked(size),
            };
        }
        if let Framing::Length(0) = self.framing {
            return Ok(None);
        }
        if self.input.is_empty() && !self.fill(watch)? {
            return if let Framing::Close = self.framing { Ok(None) } else { Err(Error::Incomplete) };
        }
        let mut count = self.input.len();
        if let Framing::Length(left) | Framing::Chunked(left) = &mut self.framing {
            count = (*left).min(count as u64) as usize;
            *left -= count as u64;
        }
        let rest = self.input.split_off(count);
        Ok(Some(std::mem::replace(&mut self.input, rest)))
    }
}
