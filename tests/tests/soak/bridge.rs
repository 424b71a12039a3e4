//! An `mqtt-bridge` that acknowledges messages before the faults, and whose broker appears only after them.

use std::collections::BTreeSet;
use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::soak::node::Node;
use crate::soak::workloads::mount;

/// Addresses in the node's network namespace.
const BRIDGE: &str = "127.0.0.1:1883";
const BROKER: &str = "127.0.0.1:2883";
/// Number of messages. They fill several blocks.
const MESSAGES: u8 = 200;
const PAYLOAD_SIZE: usize = 100;
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Types of MQTT packets, as the upper half of their first byte.
const CONNECT: u8 = 0x10;
const CONNACK: u8 = 0x20;
const PUBLISH: u8 = 0x30;
const PUBACK: u8 = 0x40;
const PINGREQ: u8 = 0xc0;
const PINGRESP: u8 = 0xd0;
const QOS_1: u8 = 0x02;
/// The topic of all messages, with its length.
const TOPIC: &[u8] = b"\0\x01t";

/// Returns the spec of a bridge whose queue is on a volume.
pub(crate) fn spec(volume: Value) -> Value {
    let url = format!("mqtt://{BROKER}");
    let settings =
        [("MQTT_URL", url.as_str()), ("MQTT_CLIENT_ID", "soak"), ("QUEUE_SIZE", "1Mi"), ("MQTT_KEEP_ALIVE", "120s")];
    let env = settings.map(|(name, value)| json!({"name": name, "value": value}));

    let mut spec = json!({"hostNetwork": true, "containers": [{"name": "app", "image": "mqtt-bridge", "env": env}]});
    mount(&mut spec, "data", volume);
    spec
}

/// Publishes all messages, and waits until the bridge has acknowledged them.
pub(crate) fn publish(node: &Node) -> Result<()> {
    let stream = node.site.host.enter(|| TcpStream::connect(BRIDGE))?;
    // MQTT 3.1.1 with a clean session, no keep-alive and the client ID `c`.
    send(&stream, CONNECT, b"\0\x04MQTT\x04\x02\0\0\0\x01c")?;
    ensure!(receive(&stream)? == (CONNACK, vec![0, 0]), "the bridge rejects the connection");

    for number in 1..=MESSAGES {
        send(&stream, PUBLISH | QOS_1, &[TOPIC, &[0, number], &[number; PAYLOAD_SIZE]].concat())?;
    }
    for number in 1..=MESSAGES {
        ensure!(receive(&stream)? == (PUBACK, vec![0, number]), "the bridge did not acknowledge message {number}");
    }
    Ok(())
}

/// The broker, which serves the bridge only during [`collect`](Self::collect).
pub(crate) struct Broker {
    listener: TcpListener,
    missing: BTreeSet<u8>,
}

impl Broker {
    pub(crate) fn listen(node: &Node) -> Self {
        let listener = node.site.host.enter(|| TcpListener::bind(BROKER)).expect("a listener");
        listener.set_nonblocking(true).expect("non-blocking");
        Self { listener, missing: (1..=MESSAGES).collect() }
    }

    /// Serves the connections that are waiting, and checks that all messages have arrived by now.
    pub(crate) fn collect(&mut self) -> Result<()> {
        let waiting: Vec<_> = self.listener.incoming().map_while(Result::ok).collect();
        for stream in waiting {
            // The bridge connects again after an error.
            let _ = self.serve(&stream);
        }

        ensure!(self.missing.is_empty(), "the bridge lost {} of {MESSAGES} acknowledged messages", self.missing.len());
        Ok(())
    }

    fn serve(&mut self, stream: &TcpStream) -> io::Result<()> {
        let started = Instant::now();
        while !self.missing.is_empty() && started.elapsed() < READ_TIMEOUT {
            match receive(stream)? {
                (CONNECT, _) => send(stream, CONNACK, &[0, 0])?,
                (PUBLISH, body) => {
                    let (id, payload) = body.strip_prefix(TOPIC).expect("an intact topic").split_at(2);
                    assert_eq!(payload, [payload[0]; PAYLOAD_SIZE], "a message is damaged");
                    self.missing.remove(&payload[0]);
                    send(stream, PUBACK, id)?;
                }
                (PINGREQ, _) => send(stream, PINGRESP, &[])?,
                other => panic!("the bridge sent the unexpected packet {other:?}"),
            }
        }
        Ok(())
    }
}

/// Sends a packet. The length of every packet here fits in one byte.
fn send(mut stream: &TcpStream, first: u8, body: &[u8]) -> io::Result<()> {
    stream.write_all(&[&[first, body.len() as u8], body].concat())
}

/// Returns the type and the body of the next packet.
fn receive(mut stream: &TcpStream) -> io::Result<(u8, Vec<u8>)> {
    let mut header = [0; 2];
    stream.set_read_timeout(Some(READ_TIMEOUT))?;
    stream.read_exact(&mut header)?;

    let mut body = vec![0; header[1].into()];
    stream.read_exact(&mut body)?;
    Ok((header[0] & 0xf0, body))
}
