//! An HTTPS server for update files on the [local network](crate::boards::lan), whose connections fail on request.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::{fs, thread};

use husk_control_plane::Authority;
use husk_util::tls::crypto_provider;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::boards::lan::ROUTER;

/// The server's host name, which the network's name server resolves to the router.
const HOST: &str = "updates.plant.test";

/// The faults of a server, and its log.
#[derive(Default)]
pub(crate) struct State {
    /// Number of bytes after which each connection is closed.
    pub(crate) cut_after: Option<usize>,
    /// The offset at which a response stalls until the client closes the connection.
    pub(crate) stall_at: Option<usize>,
    /// The first offset of each request for a file that exists.
    pub(crate) offsets: Vec<usize>,
}

/// A server that runs until the process exits. `/latest/NAME` redirects to `/NAME`, which must not
/// receive the query.
pub(crate) struct UpdateServer {
    port: u16,
    state: Arc<Mutex<State>>,
}

impl UpdateServer {
    /// Serves the files in `dir` with a certificate from `authority`.
    pub(crate) fn start(dir: PathBuf, authority: &Authority) -> Self {
        let issued = authority.issue_for(&[HOST], HOST, &[], None);
        let certificate = CertificateDer::from_pem_slice(issued.certificate.as_bytes()).expect("a certificate");
        let key = PrivateKeyDer::from_pem_slice(issued.key.as_bytes()).expect("a key");
        let config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()));
        let config = config.with_safe_default_protocol_versions().expect("versions").with_no_client_auth();
        let config = Arc::new(config.with_single_cert(vec![certificate], key).expect("the key matches"));
        let listener = TcpListener::bind((ROUTER, 0)).expect("a port");
        let server = Self { port: listener.local_addr().expect("an address").port(), state: Arc::default() };
        let state = server.state.clone();
        thread::spawn(move || {
            for tcp in listener.incoming().flatten() {
                let tls = StreamOwned::new(ServerConnection::new(config.clone()).expect("a session"), tcp);
                let (dir, state) = (dir.clone(), state.clone());
                thread::spawn(move || respond(tls, &dir, &state));
            }
        });
        server
    }

    /// Returns the URL of the update to a version, with a query that must stay secret.
    pub(crate) fn url(&self, version: &str) -> String {
        format!("https://{HOST}:{}/latest/{version}.huskup?token=secret", self.port)
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic")
    }
}

/// Handles one request. Returns `None` if the connection fails.
fn respond(mut tls: StreamOwned<ServerConnection, TcpStream>, dir: &Path, state: &Mutex<State>) -> Option<()> {
    let lines = BufReader::new(&mut tls).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let path = head.first()?.split([' ', '?']).nth(1)?;
    let range = head.iter().find_map(|line| line.strip_prefix("range: bytes=")?.strip_suffix('-')?.parse().ok());
    let mut send = |status: &str, length: usize, body: &[u8]| {
        write!(tls, "HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n").ok()?;
        tls.write_all(body).and_then(|()| tls.flush()).ok()
    };
    if let Some(name) = path.strip_prefix("/latest") {
        return send(&format!("302 Found\r\nLocation: {name}"), 0, &[]);
    }
    if head.iter().any(|line| line.contains("token=")) {
        return send("400 Leaked Query", 0, &[]);
    }
    let Ok(file) = fs::read(dir.join(Path::new(path).file_name()?)) else { return send("404 Not Found", 0, &[]) };
    let (start, size) = (range.unwrap_or(0), file.len());
    let (cut_at, stall_at) = {
        let mut state = state.lock().expect("no panic");
        state.offsets.push(start);
        (state.cut_after.map(|length| start + length), state.stall_at)
    };
    let end = cut_at.into_iter().chain(stall_at).fold(size, usize::min).max(start);
    let partial = format!("206 Partial Content\r\nContent-Range: bytes {start}-{}/{size}", size - 1);
    send(if range.is_some() { &partial } else { "200 OK" }, size - start, &file[start..end])?;
    if stall_at == Some(end) {
        tls.read_exact(&mut [0]).ok()?;
    }
    Some(())
}
