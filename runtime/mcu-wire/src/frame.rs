//! Serial line framing: `0 COBS(version, sequence number, message, CRC-32) 0`.
//!
//! The framing is the same in every version. A corrupt or oversized frame is silently dropped, and the client
//! retransmits its request.

use crc::{CRC_32_ISO_HDLC, Crc, NoTable};
use serde::{Deserialize, Serialize};

/// Version of the [messages](crate::message).
pub const VERSION: u8 = 1;
/// Maximum size of an encoded frame in bytes. Sending it takes 22 ms at 115,200 baud.
pub const MAX_FRAME: usize = 256;
/// Maximum number of bundle or response bytes in one message.
pub const MAX_PART: usize = 224;

/// Maximum frame content, excluding the two delimiters and the COBS overhead.
const MAX_CONTENT: usize = MAX_FRAME - 3;

/// Computes the CRC-32 that Ethernet and zip use.
pub fn checksum(bytes: &[u8]) -> u32 {
    const { Crc::<u32, NoTable>::new(&CRC_32_ISO_HDLC) }.checksum(bytes)
}

/// A frame with a valid checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    /// Protocol version of the sender.
    pub version: u8,
    /// Sequence number. A response has the number of its request.
    pub sequence: u16,
    /// The message in postcard format.
    pub message: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Decodes the message. Returns `None` if the version differs or the message is invalid.
    pub fn read<T: Deserialize<'a>>(&self) -> Option<T> {
        let (message, rest) = postcard::take_from_bytes(self.message).ok()?;
        (self.version == VERSION && rest.is_empty()).then_some(message)
    }

    /// Encodes the frame into `buffer`. Returns `None` if it is too long.
    pub fn write<'b>(&self, buffer: &'b mut [u8; MAX_FRAME]) -> Option<&'b [u8]> {
        let mut content = [0; MAX_CONTENT];
        let (checked, sum) = content.get_mut(..3 + self.message.len() + 4)?.split_last_chunk_mut()?;
        checked[0] = self.version;
        checked[1..3].copy_from_slice(&self.sequence.to_le_bytes());
        checked[3..].copy_from_slice(self.message);
        *sum = checksum(checked).to_le_bytes();
        buffer.fill(0);
        let length = cobs::try_encode(&content[..3 + self.message.len() + 4], &mut buffer[1..]).ok()?;
        buffer.get(..length + 2)
    }
}

/// Encodes a message as a frame into `buffer`. Returns `None` if it is too long.
pub fn write<'a>(sequence: u16, message: &impl Serialize, buffer: &'a mut [u8; MAX_FRAME]) -> Option<&'a [u8]> {
    let mut bytes = [0; MAX_CONTENT];
    Frame { version: VERSION, sequence, message: postcard::to_slice(message, &mut bytes).ok()? }.write(buffer)
}

/// Decodes frames from a byte stream.
#[derive(Debug)]
pub struct Reader {
    bytes: [u8; MAX_FRAME],
    /// Number of bytes since the last delimiter, including those that did not fit in the buffer.
    length: usize,
}

impl Default for Reader {
    fn default() -> Self {
        Self { bytes: [0; MAX_FRAME], length: 0 }
    }
}

impl Reader {
    /// Consumes one byte, and returns the frame that it completes, if any.
    pub fn feed(&mut self, byte: u8) -> Option<Frame<'_>> {
        if byte != 0 {
            if let Some(place) = self.bytes.get_mut(self.length) {
                *place = byte;
            }
            self.length = self.length.saturating_add(1);
            return None;
        }
        let bytes = self.bytes.get_mut(..core::mem::take(&mut self.length))?;
        let length = cobs::decode_in_place(bytes).ok()?;
        let (checked, sum) = bytes.get(..length)?.split_last_chunk()?;
        let (&[version, low, high], message) = checked.split_first_chunk()?;
        let frame = Frame { version, sequence: u16::from_le_bytes([low, high]), message };
        (checksum(checked).to_le_bytes() == *sum).then_some(frame)
    }
}
