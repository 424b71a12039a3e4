//! A proxy between MQTT clients and their server, which records every message that the server acknowledges.

use std::collections::HashMap;
use std::io::Write as _;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::Duration;

use super::packet::{self, DUP_AND_RETAIN, PUBACK, PUBLISH, QOS_1};

/// The acknowledged messages in order, each as its topic, a space and its payload.
#[derive(Default)]
struct Record {
    messages: Mutex<Vec<String>>,
    changed: Condvar,
}

/// A running proxy.
pub struct Witness {
    /// The port for the clients.
    pub port: u16,
    record: Arc<Record>,
}

impl Witness {
    /// Forwards connections from a free port to the port `server`, both on loopback.
    pub fn start(server: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a listener");
        let witness = Self { port: listener.local_addr().expect("an address").port(), record: Arc::default() };

        let record = Arc::clone(&witness.record);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Ok(server) = TcpStream::connect(("127.0.0.1", server)) else { continue };
                let record = Arc::clone(&record);
                thread::spawn(move || observe(&client, &server, &record));
            }
        });
        witness
    }

    /// Returns the acknowledged messages in order, each as its topic, a space and its payload.
    pub fn acknowledged(&self) -> Vec<String> {
        self.record.messages.lock().expect("no panic").clone()
    }

    /// Discards the record of the messages so far.
    pub fn forget(&self) {
        self.record.messages.lock().expect("no panic").clear();
    }

    /// Returns at the moment of the next acknowledgement.
    pub fn wait_for_acknowledgement(&self) {
        let messages = self.record.messages.lock().expect("no panic");
        let before = messages.len();
        let waited =
            self.record.changed.wait_timeout_while(messages, Duration::from_secs(300), |all| all.len() == before);
        assert!(!waited.expect("no panic").1.timed_out(), "the bridge acknowledges nothing");
    }
}

fn observe(client: &TcpStream, server: &TcpStream, record: &Record) {
    let in_flight = Mutex::new(HashMap::new());
    let on_request = |kind: u8, body: &[u8]| {
        if kind & !DUP_AND_RETAIN == PUBLISH | QOS_1 {
            let (topic, rest) = body[2..].split_at(usize::from(u16::from_be_bytes([body[0], body[1]])));
            let (id, payload) = rest.split_at(2);
            let message = format!("{} {}", String::from_utf8_lossy(topic), String::from_utf8_lossy(payload));
            in_flight.lock().expect("no panic").insert(id.to_vec(), message);
        }
    };
    let on_response = |kind: u8, id: &[u8]| {
        if kind == PUBACK {
            let message = in_flight.lock().expect("no panic").remove(id).expect("a message with this ID");
            record.messages.lock().expect("no panic").push(message);
            record.changed.notify_all();
        }
    };

    thread::scope(|scope| {
        scope.spawn(|| forward(client, server, on_request));
        forward(server, client, on_response);
    });
}

/// Shows each packet to `inspect` and then forwards it, until a connection ends.
fn forward(from: &TcpStream, mut to: &TcpStream, inspect: impl Fn(u8, &[u8])) {
    let _ = to.set_nodelay(true);
    while let Ok((header, body)) = packet::read(from) {
        inspect(header[0], &body);
        if to.write_all(&[header, body].concat()).is_err() {
            break;
        }
    }

    // The other direction may still deliver acknowledgements that the server sent before it went down.
    let _ = to.shutdown(Shutdown::Write);
}
