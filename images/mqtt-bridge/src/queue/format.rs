//! The stored format. Integers are big-endian, checksums are CRC-32, and unused parts of a page are zero.
//!
//! A segment is a sequence of records:
//!
//! | Bytes | Field |
//! |---|---|
//! | 1 | [`RECORD_MARKER`] |
//! | 1 | The retain flag |
//! | 8 | Sequence number |
//! | 2, 4 | Lengths of the topic and the payload |
//! | 4 | Checksum of the topic and the payload |
//! | 4 | Checksum of the fields above, seeded with the record's offset in its segment or slot |
//! | | Topic and payload |
//!
//! The seed keeps a scan from mistaking part of a payload for a record. The checkpoint file has two slots of one page,
//! and a scratch page. A slot has the checksum of the rest of the page, [`MAGIC`], a [`Checkpoint`], and records.

use std::io;

use bytes::{Buf as _, BufMut as _, Bytes};
use crc32fast::Hasher;

use super::disk::PAGE;
use crate::message::Message;

/// Identifies a slot. The digit is the version of the whole directory's format.
const MAGIC: &[u8; 8] = b"HUSKMQQ1";
const RECORD_MARKER: u8 = 0xb1;
const RECORD_HEADER: usize = 24;
const CHECKSUM: usize = 4;
const SLOT_HEADER: usize = CHECKSUM + MAGIC.len() + 3 * size_of::<u64>();

/// Space for records in a slot.
pub(super) const SLOT_CAPACITY: usize = PAGE - SLOT_HEADER;
/// Offset of the scratch page in the checkpoint file. Earlier versions test the device by writing to it.
pub(super) const SCRATCH_PAGE: usize = 2 * PAGE;
/// Size of the checkpoint file.
pub(super) const CHECKPOINT_LEN: usize = SCRATCH_PAGE + PAGE;

/// A message with its position in the queue.
#[derive(Clone, Debug)]
pub(crate) struct Record {
    pub(crate) sequence: u64,
    pub(crate) message: Message,
}

impl Record {
    pub(crate) fn stored_len(&self) -> usize {
        RECORD_HEADER + self.message.size()
    }

    /// Appends the record to a buffer that starts at the offset `base`.
    pub(super) fn encode(&self, buffer: &mut Vec<u8>, base: usize) {
        let Message { topic, payload, retain } = &self.message;
        let start = buffer.len();

        buffer.put_u8(RECORD_MARKER);
        buffer.put_u8(u8::from(*retain));
        buffer.put_u64(self.sequence);
        buffer.put_u16(topic.len() as u16);
        buffer.put_u32(payload.len() as u32);
        buffer.put_u32(checksum(checksum(0, topic.as_bytes()), payload));
        buffer.put_u32(checksum((base + start) as u32, &buffer[start..]));
        buffer.put_slice(topic.as_bytes());
        buffer.put_slice(payload);
    }

    fn decode(bytes: &[u8], offset: usize) -> Option<Self> {
        let (header, body) = bytes.split_at_checked(RECORD_HEADER)?;
        let (fields, mut expected) = header.split_at(RECORD_HEADER - CHECKSUM);
        if fields[0] != RECORD_MARKER || checksum(offset as u32, fields) != expected.get_u32() {
            return None;
        }

        let mut fields = &fields[1..];
        let retain = fields.get_u8() != 0;
        let sequence = fields.get_u64();
        let (topic, rest) = body.split_at_checked(fields.get_u16().into())?;
        let payload = rest.get(..fields.get_u32() as usize)?;
        if checksum(checksum(0, topic), payload) != fields.get_u32() {
            return None;
        }

        let topic = str::from_utf8(topic).ok()?.try_into().ok()?;
        Some(Self { sequence, message: Message { topic, payload: Bytes::copy_from_slice(payload), retain } })
    }
}

/// Returns the intact records in bytes that start at the offset `base`, each with the offset of its end.
pub(super) fn scan(bytes: &[u8], base: usize) -> impl Iterator<Item = (Record, usize)> {
    let mut position = 0;
    std::iter::from_fn(move || {
        loop {
            position += bytes[position..].iter().position(|byte| *byte == RECORD_MARKER)?;
            if let Some(record) = Record::decode(&bytes[position..], base + position) {
                position += record.stored_len();
                return Some((record, base + position));
            }
            position += 1;
        }
    })
}

/// The state of the queue at a commit.
#[derive(Clone, Copy, Default)]
pub(super) struct Checkpoint {
    /// Number of the commit. Its parity selects the slot.
    pub(super) generation: u64,
    /// Sequence number of the oldest undelivered record.
    pub(super) cursor: u64,
    /// Sequence number at which the segments end and the slot's records start.
    pub(super) tail_start: u64,
}

impl Checkpoint {
    pub(super) fn offset(&self) -> usize {
        (self.generation % 2) as usize * PAGE
    }

    /// Returns a slot with these records, which must fit into [`SLOT_CAPACITY`].
    pub(super) fn encode<'a>(&self, records: impl Iterator<Item = &'a Record>) -> Vec<u8> {
        let mut page = vec![0; CHECKSUM];
        page.put_slice(MAGIC);
        page.put_u64(self.generation);
        page.put_u64(self.cursor);
        page.put_u64(self.tail_start);
        records.for_each(|record| record.encode(&mut page, 0));
        page.resize(PAGE, 0);

        let (mut start, rest) = page.split_at_mut(CHECKSUM);
        start.put_u32(checksum(0, rest));
        page
    }

    /// Decodes a slot. Returns `None` if it is unused or damaged, and an error if it has another version.
    pub(super) fn decode(mut page: &[u8]) -> io::Result<Option<Self>> {
        if page.get_u32() != checksum(0, page) {
            return Ok(None);
        }

        let Some(mut fields) = page.strip_prefix(MAGIC) else {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a later version of mqtt-bridge wrote it"));
        };
        Ok(Some(Self { generation: fields.get_u64(), cursor: fields.get_u64(), tail_start: fields.get_u64() }))
    }
}

fn checksum(seed: u32, bytes: &[u8]) -> u32 {
    let mut hasher = Hasher::new_with_initial(seed);
    hasher.update(bytes);
    hasher.finalize()
}
