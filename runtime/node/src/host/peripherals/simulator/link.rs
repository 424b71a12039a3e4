//! One connection to the script, which lasts as long as the peripheral is open and plugged in.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;

use husk_engine::note_failure;

use super::Address;
use super::monitor::Monitor;

/// Maximum length of a line from the script. The reply to the largest I2C transaction needs a third of it.
const MAX_LINE: u64 = 1 << 20;
/// Number of characters of a wrong line that a message quotes.
const MAX_QUOTE: usize = 80;

/// The receiver of the lines that the script sends by itself.
pub(super) trait Listener: Send + Sync {
    /// Handles a line. The error describes the lines that the peripheral accepts.
    fn receive(&self, verb: &str, argument: &str) -> Result<(), &'static str>;

    /// Handles the end of the connection.
    fn close(&self);
}

/// The listener of a connection that only checks that the peripheral exists.
pub(super) struct Discard;

impl Listener for Discard {
    fn receive(&self, _: &str, _: &str) -> Result<(), &'static str> {
        Ok(())
    }

    fn close(&self) {}
}

/// The reason why a request has no result.
#[derive(Debug)]
pub(super) enum Failure {
    /// The script has replied with `error` and this text.
    Refused(String),
    /// The connection has ended.
    Closed,
}

/// The owner of a connection, which ends when this is dropped.
pub(super) struct Link(Arc<Connection>);

/// A connection, as its helper threads share it.
pub(super) struct Connection {
    socket: TcpStream,
    name: String,
    listener: Option<Arc<dyn Listener>>,
    exchange: Monitor<Exchange>,
}

/// The state of the one request that can be in progress.
#[derive(Default)]
enum Exchange {
    #[default]
    Idle,
    Sent,
    Answered(Result<String, Failure>),
    /// The connection has ended. A reply that came just before that still counts.
    Closed(Option<Result<String, Failure>>),
}

impl Link {
    /// Connects to the script, and waits until it accepts the peripheral.
    pub(super) fn open(address: &Address, name: &str, listener: Option<Arc<dyn Listener>>) -> Result<Self, String> {
        let socket = address.connect();
        let socket = socket.map_err(|error| format!("cannot connect to {address}: {error}; start its script"))?;
        let link = Self(Arc::new(Connection { socket, name: name.to_owned(), listener, exchange: Monitor::default() }));

        let reader = link.0.clone();
        super::wire::spawn(Box::new(move || reader.read_lines()))?;

        match link.call(&format!("open {name}")) {
            Ok(_) => Ok(link),
            Err(Failure::Refused(text)) => Err(format!("{address} reports: {}", quote(&text))),
            Err(Failure::Closed) => {
                Err(format!("{address} has not answered `open` with `ok`; see its script's output"))
            }
        }
    }

    /// Returns a handle that does not keep the connection open.
    pub(super) fn share(&self) -> Arc<Connection> {
        self.0.clone()
    }
}

impl std::ops::Deref for Link {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        &self.0
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.close();
    }
}

impl Connection {
    pub(super) fn is_closed(&self) -> bool {
        matches!(*self.exchange.lock(), Exchange::Closed(_))
    }

    /// Sends a request, and returns the text after `ok`. Like a hung bus, a silent script blocks it without a limit.
    pub(super) fn call(&self, request: &str) -> Result<String, Failure> {
        match &mut *self.exchange.lock() {
            Exchange::Closed(_) => return Err(Failure::Closed),
            exchange => *exchange = Exchange::Sent,
        }
        if (&self.socket).write_all(format!("{request}\n").as_bytes()).is_err() {
            self.close();
        }

        let mut exchange = self.exchange.wait(&|exchange| !matches!(exchange, Exchange::Sent));
        let reply = match std::mem::take(&mut *exchange) {
            Exchange::Answered(reply) => reply,
            Exchange::Closed(reply) => {
                *exchange = Exchange::Closed(None);
                reply.unwrap_or(Err(Failure::Closed))
            }
            Exchange::Idle | Exchange::Sent => Err(Failure::Closed),
        };

        reply.inspect_err(|failure| match failure {
            Failure::Refused(text) => note_failure(&format_args!("the simulator reports: {}", quote(text))),
            Failure::Closed => note_failure(&"the simulator has closed the connection"),
        })
    }

    /// Reports a failure whose cause the guest cannot see. `husk run` has no log, so the script gets it too.
    pub(super) fn report(&self, message: &str) {
        let _ = self.call(&self.log_request(message));
    }

    /// Reports a line that violates the protocol, and ends the connection.
    pub(super) fn reject(&self, line: &str, expected: &str) -> Failure {
        let request = self.log_request(&format!("unplugged after the line `{}`; expected {expected}", quote(line)));
        let _ = (&self.socket).write_all(format!("{request}\n").as_bytes());

        self.close();
        Failure::Closed
    }

    /// Like [`Self::reject`], for the text of a reply after `ok`.
    pub(super) fn reject_reply(&self, text: &str, expected: &str) -> Failure {
        self.reject(format!("ok {text}").trim_end(), expected)
    }

    fn log_request(&self, message: &str) -> String {
        tracing::warn!(device = self.name, "a simulated peripheral has failed: {message}");
        note_failure(&message);
        format!("log {message}")
    }

    fn close(&self) {
        let _ = self.socket.shutdown(Shutdown::Both);

        let mut exchange = self.exchange.update();
        *exchange = Exchange::Closed(match std::mem::take(&mut *exchange) {
            Exchange::Answered(reply) => Some(reply),
            Exchange::Closed(reply) => reply,
            Exchange::Idle | Exchange::Sent => None,
        });
        drop(exchange);

        self.listener.iter().for_each(|listener| listener.close());
    }

    fn read_lines(&self) {
        let mut reader = BufReader::new(&self.socket);
        let mut bytes = Vec::new();

        while (&mut reader).take(MAX_LINE).read_until(b'\n', &mut bytes).is_ok() && !bytes.is_empty() {
            let line = String::from_utf8_lossy(&bytes);
            let handled = if line.ends_with('\n') { self.handle(line.trim()) } else { Err("a line feed within 1 MiB") };
            if let Err(expected) = handled {
                self.reject(line.trim(), expected);
                break;
            }
            bytes.clear();
        }
        self.close();
    }

    fn handle(&self, line: &str) -> Result<(), &'static str> {
        let (verb, argument) = line.split_once(' ').unwrap_or((line, ""));
        let reply = match (verb, &self.listener) {
            ("ok", _) => Ok(argument.trim().to_owned()),
            ("error", _) => Err(Failure::Refused(argument.trim().to_owned())),
            (_, Some(listener)) => return listener.receive(verb, argument.trim()),
            (_, None) => return Err("`ok` or `error`"),
        };

        match &mut *self.exchange.update() {
            exchange @ Exchange::Sent => *exchange = Exchange::Answered(reply),
            Exchange::Closed(_) => {}
            Exchange::Idle | Exchange::Answered(_) => return Err("one reply for each request"),
        }
        Ok(())
    }
}

/// Returns the start of a script's text, without control characters.
fn quote(text: &str) -> String {
    text.chars().take(MAX_QUOTE).map(|char| if char.is_control() { '?' } else { char }).collect()
}

/// Decodes hexadecimal digits, two for each byte.
pub(super) fn bytes(text: &str) -> Option<Vec<u8>> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let pair = |pair: &[u8]| u8::try_from((digit(pair.first()?)? << 4) | digit(pair.get(1)?)?).ok();
    text.as_bytes().chunks(2).map(pair).collect()
}
