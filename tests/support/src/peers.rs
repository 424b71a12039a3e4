//! Servers and clients outside the agent.

use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use husk_prerequisites::{CURL, Prerequisite, find_program};
use husk_util::tls::crypto_provider;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

/// Maximum number of connections or datagrams that a server of these tests handles.
const MAX_CLIENTS: usize = 10_000;
/// Time after which a read is considered stuck.
pub const STUCK: Duration = Duration::from_secs(120);

/// A child process that is killed on drop.
pub struct Process(pub Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns a command for a program, or reports the test as skipped.
#[track_caller]
pub fn program(prerequisite: Prerequisite, name: &str) -> Option<Command> {
    let mut command = Command::new(prerequisite.check_some(find_program(name))?);
    command.stdin(Stdio::null());
    Some(command)
}

/// Returns whether [`curl`] is available, and otherwise reports the test as skipped.
#[track_caller]
pub fn has_curl() -> bool {
    program(CURL, "curl").is_some()
}

/// Runs curl. Returns its output, or its exit code if it fails.
pub fn curl(arguments: &[&str]) -> Result<String, i32> {
    let mut command = program(CURL, "curl").expect("the test has checked for curl");
    let output = command.args(["-s", "--max-time", "120"]).args(arguments).output().expect("curl starts");
    match output.status.code() {
        Some(0) => Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned()),
        code => Err(code.unwrap_or(-1)),
    }
}

/// Runs `ip` with the arguments.
pub fn ip(arguments: &str) {
    assert!(Command::new("ip").args(arguments.split(' ')).status().expect("ip starts").success(), "ip {arguments}");
}

/// Connects to a server, with a timeout for reads.
pub fn connect(address: &str) -> TcpStream {
    let stream = TcpStream::connect(address).expect("connected");
    stream.set_read_timeout(Some(STUCK)).expect("a timeout");
    stream
}

/// Serves each connection in its own thread.
pub fn serve(address: &str, handle: impl Fn(TcpStream) + Send + Sync + 'static) {
    let (listener, handle) = (TcpListener::bind(address).expect("bound"), Arc::new(handle));
    thread::spawn(move || {
        for stream in listener.incoming().take(MAX_CLIENTS).flatten() {
            let handle = handle.clone();
            thread::spawn(move || handle(stream));
        }
    });
}

/// Starts a TCP and a UDP echo server.
pub fn echo(address: &str) {
    serve(address, |stream| drop(std::io::copy(&mut &stream, &mut &stream)));
    respond_to_datagrams(address, <[u8]>::to_vec);
}

/// Starts a UDP server.
pub fn respond_to_datagrams(address: &str, respond: fn(&[u8]) -> Vec<u8>) {
    let socket = UdpSocket::bind(address).expect("bound");
    thread::spawn(move || {
        let mut buffer = [0; 2048];
        for _ in 0..MAX_CLIENTS {
            let (length, client) = socket.recv_from(&mut buffer).expect("received");
            let _ = socket.send_to(&respond(&buffer[..length]), client);
        }
    });
}

/// Reads the head of an HTTP message.
pub fn read_head(stream: &mut impl Read) -> String {
    // A buffer of one byte does not read beyond the head.
    let lines = BufReader::with_capacity(1, stream).lines().map_while(Result::ok);
    lines.take(100).take_while(|line| !line.is_empty()).collect::<Vec<_>>().join("\n")
}

/// Responds to one HTTP request with its head.
pub fn reflect(mut stream: impl Read + Write) {
    let head = read_head(&mut stream);
    let _ = write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{head}", head.len());
    let _ = stream.flush();
}

/// A certificate authority, and a server certificate that it has issued.
pub struct Certificates {
    /// The authority's certificate, in DER.
    pub ca: Vec<u8>,
    /// The server's certificate, in DER.
    pub server: Vec<u8>,
    /// The server's private key, in DER.
    pub key: Vec<u8>,
}

impl Certificates {
    /// Creates an authority, and a certificate for the host `name`.
    pub fn new(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(rcgen::DnType::CommonName, "Test CA");
        let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key")).expect("a CA");
        let key = KeyPair::generate().expect("a key");
        let server = CertificateParams::new([name.to_owned()]).expect("a name").signed_by(&key, &ca).expect("signed");
        Self { ca: ca.der().to_vec(), server: server.der().to_vec(), key: key.serialize_der() }
    }

    /// Writes `ca.pem`, `server.pem` and `key.pem`.
    pub fn write(&self, directory: &Path) {
        use base64::Engine as _;
        let files = [
            ("ca", "CERTIFICATE", &self.ca),
            ("server", "CERTIFICATE", &self.server),
            ("key", "PRIVATE KEY", &self.key),
        ];
        for (name, label, der) in files {
            let lines: Vec<_> =
                der.chunks(48).map(|chunk| base64::engine::general_purpose::STANDARD.encode(chunk)).collect();
            let pem = format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"));
            std::fs::write(directory.join(format!("{name}.pem")), pem).expect("written");
        }
    }

    /// Starts an HTTPS server that [reflects](reflect) requests.
    pub fn serve(&self, address: &str) {
        let config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()));
        let config = config.with_safe_default_protocol_versions().expect("versions").with_no_client_auth();
        let key = PrivateKeyDer::try_from(self.key.clone()).expect("a key");
        let config = Arc::new(config.with_single_cert(vec![self.server.clone().into()], key).expect("the key matches"));
        serve(address, move |stream| {
            reflect(StreamOwned::new(ServerConnection::new(config.clone()).expect("valid"), stream))
        });
    }
}
