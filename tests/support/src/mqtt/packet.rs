//! The framing of MQTT 3.1.1. It shares no code with the images that it tests.

use std::io::{self, Read};

// The first byte of each packet, without the flags that vary.
pub(super) const CONNECT: u8 = 0x10;
pub(super) const CONNACK: u8 = 0x20;
pub(super) const PUBLISH: u8 = 0x30;
pub(super) const PUBACK: u8 = 0x40;
pub(super) const SUBSCRIBE: u8 = 0x82;
pub(super) const SUBACK: u8 = 0x90;
pub(super) const UNSUBSCRIBE: u8 = 0xa2;
pub(super) const UNSUBACK: u8 = 0xb0;
pub(super) const PINGREQ: u8 = 0xc0;
pub(super) const PINGRESP: u8 = 0xd0;
pub(super) const DISCONNECT: u8 = 0xe0;

// The flags of PUBLISH.
pub(super) const QOS_1: u8 = 0x02;
pub(super) const QOS_2: u8 = 0x04;
pub(super) const DUP_AND_RETAIN: u8 = 0x09;

/// Returns the fixed header and the rest of a packet.
pub(super) fn read(mut stream: impl Read) -> io::Result<(Vec<u8>, Vec<u8>)> {
    let mut header = vec![0; 2];
    stream.read_exact(&mut header)?;
    while header[header.len() - 1] & 0x80 != 0 {
        let mut byte = [0];
        stream.read_exact(&mut byte)?;
        header.push(byte[0]);
    }

    let length = header[1..].iter().rev().fold(0, |length, byte| length << 7 | usize::from(byte & 0x7f));
    let mut body = vec![0; length];
    stream.read_exact(&mut body)?;
    Ok((header, body))
}

pub(super) fn encode(kind: u8, body: &[u8]) -> Vec<u8> {
    let mut packet = vec![kind];
    let mut length = body.len();
    while length > 0x7f {
        packet.push(length as u8 | 0x80);
        length >>= 7;
    }

    packet.push(length as u8);
    packet.extend(body);
    packet
}

/// Returns a PUBLISH packet at QoS 1.
pub(super) fn publish(id: u16, topic: &str, payload: &str) -> Vec<u8> {
    let length = u16::try_from(topic.len()).expect("a valid topic").to_be_bytes();
    encode(PUBLISH | QOS_1, &[&length[..], topic.as_bytes(), &id.to_be_bytes(), payload.as_bytes()].concat())
}

/// The unread part of a packet.
pub(super) struct Fields<'a>(pub(super) &'a [u8]);

impl<'a> Fields<'a> {
    pub(super) fn bytes(&mut self, count: usize) -> Option<&'a [u8]> {
        self.0.split_off(..count)
    }

    pub(super) fn text(&mut self) -> Option<&'a str> {
        let length = u16::from_be_bytes(self.bytes(2)?.try_into().ok()?);
        str::from_utf8(self.bytes(length.into())?).ok()
    }
}
