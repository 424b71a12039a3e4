//! The two API servers, each with one connection that stays open.

use std::io::{BufRead as _, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use husk_apiserver::{
    Api, ApiError, Attached, Backend, BoxFuture, Exit, Listener, LogSource, Memory, NodeInfo, Objects, Streams, Target,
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
pub(crate) struct Connection(BufReader<Box<dyn Stream>>);

/// A status code and a body.
pub(crate) type Reply = (u16, Value);

/// The code of a request after which the server has closed the connection without a response.
pub(crate) const NO_RESPONSE: u16 = 599;

impl Connection {
    fn to_husk(address: SocketAddr) -> Self {
        let husk = TcpStream::connect(address).expect("a connection");
        husk.set_nodelay(true).and_then(|()| husk.set_read_timeout(Some(Duration::from_secs(180)))).expect("a socket");
        Self(BufReader::new(Box::new(husk)))
    }

    fn to_upstream(plane: &ControlPlane) -> Self {
        Self(BufReader::new(Box::new(plane.connect().expect("a connection"))))
    }

    pub(crate) fn send(&mut self, method: &str, path: &str, media_type: &str, body: &str) {
        let length = body.len();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\nUser-Agent: tester/1.0\r\n\
             Content-Type: application/{media_type}\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        self.0.get_mut().write_all(request.as_bytes()).expect("the server accepts the request");
    }

    pub(crate) fn receive(&mut self) -> Reply {
        let Some(code) = self.line().split(' ').nth(1).and_then(|code| code.parse().ok()) else {
            return (NO_RESPONSE, Value::Null);
        };
        let headers: Vec<_> = std::iter::from_fn(|| Some(self.line()).filter(|line| !line.is_empty())).collect();
        let length =
            headers.iter().find_map(|line| line.to_ascii_lowercase().strip_prefix("content-length: ")?.parse().ok());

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
        match self.0.read_line(&mut line) {
            Err(error) if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => {}
            read => drop(read.expect("the server responds")),
        }
        line.trim_end().into()
    }

    fn read(&mut self, length: u64, body: &mut Vec<u8>) {
        (&mut self.0).take(length).read_to_end(body).expect("the server sends the body");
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
        let api = Api::new(Objects::new(Arc::new(Memory::default())), Arc::new(NoNode), NodeInfo::default());
        api.registry().expect_garbage_collector();
        runtime.spawn(serve_connections(api, vec![listener]));

        let connections = [Connection::to_husk(address), Connection::to_upstream(&plane)];
        Self { connections, address, _runtime: runtime, plane, _dir: dir }
    }

    /// Sends a request to both servers at once. Each gets its own body.
    pub(crate) fn request(&mut self, method: &str, path: &str, media_type: &str, bodies: [&str; 2]) -> [Reply; 2] {
        for (connection, body) in self.connections.iter_mut().zip(bodies) {
            connection.send(method, path, media_type, body);
        }
        let replies = self.connections.each_mut().map(Connection::receive);
        if replies.iter().any(|(code, _)| *code == NO_RESPONSE) {
            self.connections = [Connection::to_husk(self.address), Connection::to_upstream(&self.plane)];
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
