//! A TLS broker for one device, which enforces the rules of a cloud service.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use husk_util::tls::crypto_provider;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig, ServerConnection, StreamOwned};

use super::packet::{self, Fields};
use super::service::{Account, Service, Throttle};

/// The protocol without which AWS serves HTTPS on port 443.
const AWS_PROTOCOL: &[u8] = b"x-amzn-mqtt-ca";
/// Interval at which an idle connection checks for commands.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_CONNECTIONS: usize = 10_000;

// The flags of CONNECT.
const CLEAN_SESSION: u8 = 0x02;
const HAS_WILL: u8 = 0x04;
const HAS_PASSWORD: u8 = 0x40;
const HAS_USER: u8 = 0x80;
const NOT_AUTHORIZED: u8 = 5;

/// The PEM files of a server.
pub struct ServerFiles {
    /// The server's certificate.
    pub certificate: PathBuf,
    /// The server's key.
    pub key: PathBuf,
    /// The CA of the client certificate, which only AWS requires.
    pub client_ca: PathBuf,
}

impl ServerFiles {
    fn config(&self, service: Service) -> ServerConfig {
        let provider = Arc::new(crypto_provider());
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(&self.client_ca).expect("PEM")).expect("a CA");
        let clients = match service {
            Service::Aws => {
                WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone()).build().expect("valid")
            }
            Service::Azure | Service::ThingsBoard => WebPkiClientVerifier::no_client_auth(),
        };

        let chain = vec![CertificateDer::from_pem_file(&self.certificate).expect("PEM")];
        let key = PrivateKeyDer::from_pem_file(&self.key).expect("PEM");
        let builder = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let builder = builder.expect("supported").with_client_cert_verifier(clients);

        let mut config = builder.with_single_cert(chain, key).expect("the key matches");
        config.alpn_protocols.push(AWS_PROTOCOL.to_vec());
        config
    }
}

/// The observations of a mock.
#[derive(Clone, Debug, Default)]
pub struct Record {
    /// The accepted messages and wills in order, each as its topic, a space and its payload.
    pub messages: Vec<String>,
    /// The start of each packet that broke a rule other than a rate limit, and so ended its connection.
    pub violations: Vec<String>,
    /// The filters of the device's session.
    pub filters: BTreeSet<String>,
    /// Number of messages beyond a rate limit.
    pub throttled: usize,
    /// Number of accepted logins.
    pub logins: usize,
    /// Number of rejected logins.
    pub rejected_logins: usize,
    /// Bytes in both directions, with TLS but without TCP and IP headers.
    pub bytes: usize,
}

struct State {
    account: Account,
    record: Record,
    throttle: Throttle,
    is_down: bool,
    /// The number of the only connection that may continue.
    current: Option<usize>,
    has_session: bool,
    will: Option<String>,
    /// The packets for the current connection.
    output: Vec<u8>,
    last_id: u16,
}

/// A running mock. Clones refer to the same one.
#[derive(Clone)]
pub struct Cloud {
    port: u16,
    state: Arc<Mutex<State>>,
}

impl Cloud {
    /// Starts a mock at an address, whose port may be 0.
    pub fn start(address: &str, account: Account, files: &ServerFiles) -> Self {
        let listener = TcpListener::bind(address).expect("bound");
        let config = Arc::new(files.config(account.service));
        let state = State {
            account,
            record: Record::default(),
            throttle: Throttle::default(),
            is_down: false,
            current: None,
            has_session: false,
            will: None,
            output: Vec::new(),
            last_id: 0,
        };
        let cloud = Self { port: listener.local_addr().expect("an address").port(), state: Arc::new(state.into()) };

        let server = cloud.clone();
        thread::spawn(move || {
            for (number, stream) in listener.incoming().take(MAX_CONNECTIONS).flatten().enumerate() {
                let tls = ServerConnection::new(config.clone()).expect("valid");
                let server = server.clone();
                thread::spawn(move || {
                    let _ = server.serve(number, tls, stream);

                    let mut state = server.state();
                    if state.current == Some(number) {
                        state.disconnect();
                    }
                });
            }
        });
        cloud
    }

    /// Returns the port that the mock listens on.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the observations so far.
    pub fn record(&self) -> Record {
        self.state().record.clone()
    }

    /// Closes the connection, and new ones at once.
    pub fn go_down(&self) {
        let mut state = self.state();
        state.is_down = true;
        state.disconnect();
    }

    /// Accepts connections again.
    pub fn come_up(&self) {
        self.state().is_down = false;
    }

    /// Lets the device's token expire, which closes its connection, and accepts another one.
    pub fn replace_token(&self, token: &str) {
        let mut state = self.state();
        state.account.token = token.into();
        state.disconnect();
    }

    /// Sends a message to the connected device.
    pub fn send(&self, topic: &str, payload: &str) {
        let mut state = self.state();
        state.last_id += 1;

        let packet = packet::publish(state.last_id, topic, payload);
        state.output.extend(packet);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic")
    }

    fn serve(&self, number: usize, tls: ServerConnection, socket: TcpStream) -> io::Result<()> {
        socket.set_nodelay(true)?;
        let mut stream = StreamOwned::new(tls, Metered { socket, cloud: self });
        if self.state().is_down {
            return Ok(());
        }

        let (header, body) = packet::read(&mut stream)?;
        if header[0] != packet::CONNECT || (self.port == 443 && stream.conn.alpn_protocol() != Some(AWS_PROTOCOL)) {
            return Ok(());
        }

        let response = self.state().connect(number, Fields(&body)).unwrap_or([0, NOT_AUTHORIZED]);
        stream.write_all(&packet::encode(packet::CONNACK, &response))?;
        stream.sock.socket.set_read_timeout(Some(POLL_INTERVAL))?;

        let mut input = Vec::new();
        let mut chunk = [0; 16 << 10];
        while self.state().current == Some(number) {
            match stream.read(&mut chunk) {
                Ok(0) => break,
                Ok(length) => input.extend_from_slice(&chunk[..length]),
                Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {}
                Err(error) => return Err(error),
            }

            let output = self.state().receive(number, &mut input);
            stream.write_all(&output)?;
        }
        Ok(())
    }
}

impl State {
    /// Returns the body of CONNACK, or `None` if the connection is rejected.
    fn connect(&mut self, number: usize, mut fields: Fields<'_>) -> Option<[u8; 2]> {
        fields.bytes(7).filter(|protocol| *protocol == b"\0\x04MQTT\x04")?;
        let flags = fields.bytes(3)?[0];
        let client = fields.text()?;

        let optional = |flag: u8| if flags & flag == 0 { Some("") } else { fields.text() };
        let [topic, will, user, password] = [HAS_WILL, HAS_WILL, HAS_USER, HAS_PASSWORD].map(optional);
        let will = (flags & HAS_WILL != 0).then_some((topic?, will?));
        let allows_will = will.is_none_or(|(topic, will)| self.account.allows_message(topic, will.as_bytes()));
        if self.is_down || !allows_will || !self.account.allows_login(client, user?, password?) {
            self.record.rejected_logins += 1;
            return None;
        }

        self.disconnect();
        self.output.clear();
        self.current = Some(number);
        self.record.logins += 1;

        // The mock of ThingsBoard keeps neither, so that its example cannot depend on them.
        let keeps_state = self.account.service != Service::ThingsBoard;
        self.will = will.filter(|_| keeps_state).map(|(topic, will)| format!("{topic} {will}"));
        let is_persistent = keeps_state && flags & CLEAN_SESSION == 0;

        let is_resumed = std::mem::replace(&mut self.has_session, is_persistent) && is_persistent;
        if !is_resumed {
            self.record.filters.clear();
        }
        Some([is_resumed.into(), 0])
    }

    fn disconnect(&mut self) {
        self.current = None;
        self.record.messages.extend(self.will.take());
    }

    /// Handles the complete packets in a connection's input, and returns its output.
    fn receive(&mut self, number: usize, input: &mut Vec<u8>) -> Vec<u8> {
        if self.current != Some(number) {
            return Vec::new();
        }

        while self.current.is_some()
            && let Ok((header, body)) = packet::read(input.as_slice())
        {
            input.drain(..header.len() + body.len());
            if self.handle(header[0], Fields(&body)).is_none() {
                let start = &body[..body.len().min(300)];
                self.record.violations.push(format!("{:#x} {}", header[0], start.escape_ascii()));
                self.disconnect();
            }
        }
        std::mem::take(&mut self.output)
    }

    /// Returns `None` if the packet breaks a rule.
    fn handle(&mut self, kind: u8, mut fields: Fields<'_>) -> Option<()> {
        match kind {
            packet::SUBSCRIBE => self.subscribe(fields)?,
            packet::UNSUBSCRIBE => {
                self.output.extend(packet::encode(packet::UNSUBACK, fields.bytes(2)?));
                while let Some(filter) = fields.text() {
                    self.record.filters.remove(filter);
                }
            }
            packet::PINGREQ => self.output.extend(packet::encode(packet::PINGRESP, &[])),
            packet::PUBACK => {}
            packet::DISCONNECT => {
                self.will = None;
                self.disconnect();
            }
            _ if kind & 0xf0 == packet::PUBLISH && kind & packet::QOS_2 == 0 => self.publish(kind, fields)?,
            _ => return None,
        }
        Some(())
    }

    fn subscribe(&mut self, mut fields: Fields<'_>) -> Option<()> {
        let mut response = fields.bytes(2)?.to_vec();
        let mut filters = Vec::new();
        while let Some(filter) = fields.text() {
            filters.push(filter);
            response.push(fields.bytes(1)?[0].min(1));
        }
        self.account.allows_filters(&filters).then_some(())?;

        self.record.filters.extend(filters.into_iter().map(String::from));
        self.output.extend(packet::encode(packet::SUBACK, &response));
        Some(())
    }

    fn publish(&mut self, kind: u8, mut fields: Fields<'_>) -> Option<()> {
        let topic = fields.text()?;
        let id = if kind & packet::QOS_1 == 0 { None } else { Some(fields.bytes(2)?) };
        let payload = fields.0;
        self.account.allows_message(topic, payload).then_some(())?;

        if self.throttle.admit(self.account.service, Instant::now(), payload) {
            self.record.messages.push(format!("{topic} {}", String::from_utf8_lossy(payload)));
            self.output.extend(id.into_iter().flat_map(|id| packet::encode(packet::PUBACK, id)));
        } else {
            // AWS discards the message without a response.
            self.record.throttled += 1;
            if self.account.service != Service::Aws {
                self.disconnect();
            }
        }
        Some(())
    }
}

/// A socket whose bytes are counted.
struct Metered<'a> {
    socket: TcpStream,
    cloud: &'a Cloud,
}

impl Read for Metered<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.socket.read(buffer).inspect(|length| self.cloud.state().record.bytes += length)
    }
}

impl Write for Metered<'_> {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        self.socket.write(buffer).inspect(|length| self.cloud.state().record.bytes += length)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.socket.flush()
    }
}
