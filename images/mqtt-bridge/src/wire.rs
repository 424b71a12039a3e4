//! The buffers of an MQTT connection, which convert between bytes and packets.

use std::fmt;

use bytes::{Buf as _, BytesMut};
use mqtt_proto::v3::{Header, Packet, PacketType, SubscribeReturnCode};
use mqtt_proto::{Pid, QoS};

/// Amount of unsent output above which a connection gets no further messages.
const OUTPUT_WATERMARK: usize = 16 << 10;
const SUBACK_FAILURE: u8 = 0x80;

/// The reason that the input is not an acceptable packet.
#[derive(Debug)]
pub(crate) enum DecodeError {
    /// The header announces this many bytes, which exceeds the limit.
    TooLarge(usize),
    Malformed(mqtt_proto::Error),
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooLarge(size) => write!(f, "a packet of {size} bytes exceeds MAX_PACKET_SIZE; increase that limit"),
            Self::Malformed(error) => {
                let cause = error.to_string().escape_debug().to_string();
                write!(f, "invalid packet ({cause:.200}); the peer must use MQTT 3.1.1 without TLS")
            }
        }
    }
}

impl From<mqtt_proto::Error> for DecodeError {
    fn from(error: mqtt_proto::Error) -> Self {
        Self::Malformed(error)
    }
}

/// A PUBLISH packet that was discarded, with its packet identifier unless it had QoS 0.
pub(crate) struct Skipped(pub(crate) Option<Pid>);

#[derive(Default)]
pub(crate) struct Wire {
    input: BytesMut,
    /// Number of bytes of a skipped packet that have not arrived yet.
    to_skip: usize,
    /// The bytes to send. The driver removes those that it has written.
    pub(crate) output: Vec<u8>,
}

impl Wire {
    pub(crate) fn receive(&mut self, bytes: &[u8]) {
        let skipped = self.to_skip.min(bytes.len());
        self.to_skip -= skipped;
        self.input.extend_from_slice(&bytes[skipped..]);
    }

    /// Removes the next packet from the input, if it is complete. `max_size` excludes the fixed header, and
    /// the topic and the identifier of a PUBLISH.
    pub(crate) fn decode(&mut self, max_size: usize) -> Result<Option<Packet>, DecodeError> {
        let header = match Header::decode(&self.input) {
            Err(error) if error.is_eof() => return Ok(None),
            header => header?,
        };
        let size = header.remaining_len as usize;
        if size > max_size {
            let topic_len = (&self.input[self.header_len()..]).try_get_u16().unwrap_or(u16::MAX);
            let overhead = usize::from(topic_len) + if header.qos == QoS::Level0 { 2 } else { 4 };
            if header.typ != PacketType::Publish || size - max_size > overhead {
                return Err(DecodeError::TooLarge(size));
            }
        }

        let Some(frame) = self.input.get(..self.header_len() + size) else { return Ok(None) };
        let packet = Packet::decode(frame)?.ok_or(mqtt_proto::Error::InvalidRemainingLength)?;
        self.consume(frame.len());
        Ok(Some(packet))
    }

    /// Discards a PUBLISH packet that is too large, without buffering it. Returns `None` until its identifier arrives.
    pub(crate) fn skip_publish(&mut self) -> Result<Option<Skipped>, DecodeError> {
        let header = Header::decode(&self.input)?;
        let size = header.remaining_len as usize;
        if header.typ != PacketType::Publish {
            return Err(DecodeError::TooLarge(size));
        }

        let start = self.header_len();
        let u16_at = |offset: usize| self.input.get(start + offset..)?.try_get_u16().ok();
        let pid = match u16_at(0).and_then(|topic_len| u16_at(2 + usize::from(topic_len))) {
            _ if header.qos == QoS::Level0 => None,
            Some(pid) => Some(Pid::try_from(pid)?),
            None => return Ok(None),
        };

        self.consume(start + size);
        Ok(Some(Skipped(pid)))
    }

    pub(crate) fn send(&mut self, packet: impl Into<Packet>) {
        let packet = packet.into();
        self.output.extend_from_slice(packet.encode().expect("packets are far below 256 MiB").as_ref());

        // mqtt-proto 0.4 encodes this return code as 3.
        if let Packet::Suback(suback) = packet {
            for (byte, code) in self.output.iter_mut().rev().zip(suback.topics.iter().rev()) {
                if *code == SubscribeReturnCode::Failure {
                    *byte = SUBACK_FAILURE;
                }
            }
        }
    }

    pub(crate) fn is_congested(&self) -> bool {
        self.output.len() >= OUTPUT_WATERMARK
    }

    /// Returns the length of the fixed header at the start of the input, which must be complete.
    fn header_len(&self) -> usize {
        2 + self.input[1..].iter().take_while(|byte| **byte & 0x80 != 0).count()
    }

    fn consume(&mut self, count: usize) {
        if count < self.input.len() {
            self.input.advance(count);
        } else {
            self.to_skip = count - self.input.len();
            self.input = BytesMut::new();
        }
    }
}
