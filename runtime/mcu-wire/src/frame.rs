//! Frames on a serial line: `0 COBS(version, sequence number, message, CRC-32) 0`.
//!
//! This much is the same in every version. What is damaged or too long is dropped without a word, and who asked asks again.

use crc::{CRC_32_ISO_HDLC, Crc, NoTable};
use serde::{Deserialize, Serialize};

/// Of the [messages](crate::message).
pub const VERSION: u8 = 1;
/// Most bytes of a frame on the line, which has it for 22 ms at 115,200 baud.
pub const MAX_FRAME: usize = 256;
/// Most bytes of a bundle or of an answer in one message.
pub const MAX_PART: usize = 224;

/// Without both zeros and what COBS adds.
const MAX_CONTENT: usize = MAX_FRAME - 3;

/// CRC-32, as Ethernet and zip have it.
pub fn checksum(bytes: &[u8]) -> u32 {
    const { Crc::<u32, NoTable>::new(&CRC_32_ISO_HDLC) }.checksum(bytes)
}

/// A frame that has arrived whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    /// Of its sender.
    pub version: u8,
    /// An answer has that of its request.
    pub sequence: u16,
    /// In the postcard format.
    pub message: &'a [u8],
}

impl<'a> Frame<'a> {
    /// What it says; none if that is of another version, or no such message.
    pub fn read<T: Deserialize<'a>>(&self) -> Option<T> {
        let (message, rest) = postcard::take_from_bytes(self.message).ok()?;
        (self.version == VERSION && rest.is_empty()).then_some(message)
    }

    /// Its bytes on the line; none if it is too long.
    pub fn write<'b>(&self, line: &'b mut [u8; MAX_FRAME]) -> Option<&'b [u8]> {
        let mut content = [0; MAX_CONTENT];
        let (checked, sum) = content.get_mut(..3 + self.message.len() + 4)?.split_last_chunk_mut()?;
        checked[0] = self.version;
        checked[1..3].copy_from_slice(&self.sequence.to_le_bytes());
        checked[3..].copy_from_slice(self.message);
        *sum = checksum(checked).to_le_bytes();
        line.fill(0);
        let length = cobs::try_encode(&content[..3 + self.message.len() + 4], &mut line[1..]).ok()?;
        line.get(..length + 2)
    }
}

/// The bytes of a message on the line; none if it is too long.
pub fn write<'a>(sequence: u16, message: &impl Serialize, line: &'a mut [u8; MAX_FRAME]) -> Option<&'a [u8]> {
    let mut bytes = [0; MAX_CONTENT];
    Frame { version: VERSION, sequence, message: postcard::to_slice(message, &mut bytes).ok()? }.write(line)
}

/// Finds frames in what comes over a line.
#[derive(Debug)]
pub struct Reader {
    bytes: [u8; MAX_FRAME],
    /// Since the last zero, also beyond the room.
    length: usize,
}

impl Default for Reader {
    fn default() -> Self {
        Self { bytes: [0; MAX_FRAME], length: 0 }
    }
}

impl Reader {
    /// The frame that ends with this byte, if one does.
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
