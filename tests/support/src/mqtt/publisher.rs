//! A client that publishes at QoS 1, with any number of messages in flight.

use std::io::{self, Write as _};
use std::net::TcpStream;

use super::packet::{self, CONNACK, CONNECT, PUBACK};
use crate::wait::TIMEOUT;

/// An anonymous connection with a clean session and no keep-alive.
pub struct Publisher {
    stream: TcpStream,
    in_flight: u16,
}

impl Publisher {
    /// Connects, and waits until the server has accepted the client.
    pub fn connect(host: &str, port: u16) -> io::Result<Self> {
        let mut stream = TcpStream::connect((host, port))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        stream.write_all(&packet::encode(CONNECT, b"\0\x04MQTT\x04\x02\0\0\0\0"))?;

        match packet::read(&stream)? {
            (header, body) if header[0] == CONNACK && body == [0, 0] => Ok(Self { stream, in_flight: 0 }),
            other => Err(io::Error::other(format!("the server responded to CONNECT with {other:?}"))),
        }
    }

    /// Sends a message without waiting for its acknowledgement.
    pub fn send(&mut self, topic: &str, payload: &str) -> io::Result<()> {
        self.in_flight += 1;
        self.stream.write_all(&packet::publish(self.in_flight, topic, payload))
    }

    /// Waits until every message is acknowledged.
    pub fn flush(&mut self) -> io::Result<()> {
        for _ in 0..std::mem::take(&mut self.in_flight) {
            let (header, _) = packet::read(&self.stream)?;
            if header[0] != PUBACK {
                return Err(io::Error::other(format!("the server responded to PUBLISH with {header:?}")));
            }
        }
        Ok(())
    }
}
