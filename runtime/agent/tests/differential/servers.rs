//! The two API servers, each with one connection that stays open.

use std::io::{BufRead as _, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use husk_apiserver::{
    Api, ApiError, Attached, Backend, BoxFuture, Exit, Listener, LogSource, NodeInfo, Streams, Target,
    serve_connections,
};
use husk_control_plane::{ControlPlane, Options};
use serde_json::Value;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::differential::known::UPSTREAM_FLAGS;

trait Stream: Read + Write {}
impl<T: Read + Write> Stream for T {}

/// An HTTP/1.1 connection.
pub(crate) struct Connection {
    stream: BufReader<Box<dyn Stream>>,
    /// The warnings of the latest response.
    pub(crate) warnings: Vec<String>,
}

/// A status code and a body.
pub(crate) type Reply = (u16, Value);

/// The code of a request after which the server has closed the connection without a response.
pub(crate) const NO_RESPONSE: u16 = 599;

impl Connection {
    fn to_husk(address: SocketAddr) -> Self {
        let husk = TcpStream::connect(address).expect("a connection");
        husk.set_nodelay(true).and_then(|()| husk.set_read_timeout(Some(Duration::from_secs(180)))).expect("a socket");
        Self { stream: BufReader::new(Box::new(husk)), warnings: Vec::new() }
    }

    fn to_upstream(plane: &ControlPlane) -> Self {
        Self { stream: BufReader::new(Box::new(plane.connect().expect("a connection"))), warnings: Vec::new() }
    }

    pub(crate) fn send(&mut self, method: &str, path: &str, media_type: &str, body: &str) {
        let length = body.len();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\nUser-Agent: tester/1.0\r\n\
             Content-Type: application/{media_type}\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        self.stream.get_mut().write_all(request.as_bytes()).expect("the server accepts the request");
    }

    /// Returns the status code of a response, and the length of its body unless that is chunked.
    pub(crate) fn receive_head(&mut self) -> (u16, Option<u64>) {
        let Some(code) = self.line().split(' ').nth(1).and_then(|code| code.parse().ok()) else {
            return (NO_RESPONSE, None);
        };
        let headers: Vec<_> = std::iter::from_fn(|| Some(self.line()).filter(|line| !line.is_empty())).collect();
        let length =
            headers.iter().find_map(|line| line.to_ascii_lowercase().strip_prefix("content-length: ")?.parse().ok());

        let quoted = headers.iter().filter_map(|line| Some(line.split_once(": 299 - ")?.1));
        self.warnings = quoted.map(|text| serde_json::from_str(text).expect("a quoted warning")).collect();
        (code, length)
    }

    /// Returns the events of a watch, up to the one that `is_last` accepts.
    pub(crate) fn receive_events(&mut self, is_last: impl Fn(&Value) -> bool) -> Vec<Value> {
        let mut events: Vec<Value> = Vec::new();
        let mut pending: Vec<u8> = Vec::new();
        while !events.last().is_some_and(&is_last) {
            if let Some(end) = pending.iter().position(|byte| *byte == b'\n') {
                events.push(serde_json::from_slice(pending.drain(..=end).as_slice()).expect("an event"));
                continue;
            }

            let length = u64::from_str_radix(&self.line(), 16).expect("the length of a chunk");
            assert!(length > 0, "the watch has ended after {events:?}");
            self.read(length, &mut pending);
            self.line();
        }
        events
    }

    pub(crate) fn receive(&mut self) -> Reply {
        let (code, length) = self.receive_head();
        if code == NO_RESPONSE {
            return (code, Value::Null);
        }

        let mut body = Vec::new();
        if let Some(length) = length {
            self.read(length, &mut body);
        } else {
            // The body is chunked.
            while let length @ 1.. = u64::from_str_radix(&self.line(), 16).expect("the length of a chunk") {
                self.read(length, &mut body);
                self.line();
            }
            self.line();
        }
        (code, serde_json::from_slice(&body).unwrap_or_else(|_| String::from_utf8_lossy(&body).into()))
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        match self.stream.read_line(&mut line) {
            Err(error) if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => {}
            read => drop(read.expect("the server responds")),
        }
        line.trim_end().into()
    }

    fn read(&mut self, length: u64, body: &mut Vec<u8>) {
        (&mut self.stream).take(length).read_to_end(body).expect("the server sends the body");
    }
}

/// Husk's API server and upstream's, both without controllers and nodes.
pub(crate) struct Servers {
    /// The connections to Husk and to upstream, in this order.
    pub(crate) connections: [Connection; 2],
    address: SocketAddr,
    _runtime: Runtime,
    plane: ControlPlane,
    _dir: TempDir,
}

impl Servers {
    pub(crate) fn start() -> Self {
        let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).expect("a directory");
        let apiserver_args = UPSTREAM_FLAGS.iter().map(|flag| (*flag).to_owned()).collect();
        let options = Options { apiserver_args, dir: Some(dir.path().into()), ..Options::default() };
        let plane = ControlPlane::start_without_controllers(options);

        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
        let listener = runtime.block_on(Listener::tcp(([127, 0, 0, 1], 0).into())).expect("a port");
        let address = listener.address().expect("an address");
        let objects = runtime.block_on(async { husk_agent::open_objects(dir.path()) }).expect("a store");
        let api = Api::new(objects, Arc::new(NoNode), NodeInfo::default());
        api.registry().expect_garbage_collector();
        runtime.spawn(serve_connections(api, vec![listener]));

        let connections = [Connection::to_husk(address), Connection::to_upstream(&plane)];
        Self { connections, address, _runtime: runtime, plane, _dir: dir }
    }

    /// Opens a further connection to each server.
    pub(crate) fn connect(&self) -> [Connection; 2] {
        [Connection::to_husk(self.address), Connection::to_upstream(&self.plane)]
    }

    /// Sends a request to both servers at once. Each gets its own body.
    pub(crate) fn request(&mut self, method: &str, path: &str, media_type: &str, bodies: [&str; 2]) -> [Reply; 2] {
        for (connection, body) in self.connections.iter_mut().zip(bodies) {
            connection.send(method, path, media_type, body);
        }
        let replies = self.connections.each_mut().map(Connection::receive);
        if replies.iter().any(|(code, _)| *code == NO_RESPONSE) {
            self.connections = self.connect();
        }
        replies
    }
}

/// A backend on which no pod runs.
struct NoNode;

#[async_trait]
impl Backend for NoNode {
    async fn logs(&self, _: Target<'_>, _: bool, _: bool) -> Result<LogSource, ApiError> {
        Err(ApiError::no_such_path())
    }

    async fn exec(&self, _: Target<'_>, _: Vec<String>, _: bool, _: Streams) -> Result<BoxFuture<Exit>, ApiError> {
        Err(ApiError::no_such_path())
    }

    async fn attach(&self, _: Target<'_>, _: bool, _: Streams) -> Result<Attached, ApiError> {
        Err(ApiError::no_such_path())
    }
}
