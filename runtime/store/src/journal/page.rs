//! The encoding of the journal's pages and frames.
//!
//! A page is [`MAGIC`], the CRC-32 of the rest of the page, and its [`Header`] and payload in the postcard format. The
//! payloads of a frame's pages, joined, are a zlib stream of rows in the postcard format.

use std::io::{self, Read as _, Write as _};

use flate2::bufread::ZlibDecoder;
use flate2::write::ZlibEncoder;
use flate2::{Compression, Crc};
use serde::{Deserialize, Serialize};

use crate::rows::{Edit, RowKey, Rows};

/// Size of a page in bytes. No two frames share a page, so a torn write cannot damage an earlier frame.
pub(super) const PAGE: usize = 4096;
/// Maximum payload of a page in bytes.
pub(super) const PAYLOAD: usize = PAGE - 64;
/// The first bytes of every page. The digit is the version of the format.
const MAGIC: &[u8; 8] = b"huskjnl1";
/// Offset of the part that the checksum covers.
const CHECKED: usize = MAGIC.len() + 4;
/// The header of a zlib stream, and that of a final block without compression.
const STORED_START: [u8; 3] = [0x78, 0x01, 0x01];
/// Size of such a stream without its data: these headers, the length twice and a checksum.
const STORED_OVERHEAD: usize = STORED_START.len() + 8;

pub(super) type Page = [u8; PAGE];

/// The kind of a page. The order of the variants is part of the format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Kind {
    /// Part of a frame with all rows.
    Snapshot,
    /// Part of a frame with the rows of one transaction.
    Changes,
    /// An unused page. It has a checksum too, so that a zeroed page is recognized as damage.
    #[default]
    Blank,
}

/// The description of a page, which is enough to find its place without any other page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Header {
    pub(super) kind: Kind,
    /// Number of the frame. A write that fails leaves a gap.
    pub(super) sequence: u64,
    /// Number of the previous frame that was written completely.
    pub(super) parent: u64,
    /// Position of the page in its frame.
    pub(super) index: usize,
    /// Number of pages in the frame.
    pub(super) count: usize,
    /// Number of pages in each file.
    pub(super) capacity: usize,
}

pub(super) fn encode(header: Header, payload: &[u8]) -> io::Result<Page> {
    let mut page = [0; PAGE];
    let (start, checked) = page.split_at_mut(CHECKED);
    // serde would copy the payload one byte at a time.
    let used = postcard::to_slice(&(header, payload.len()), checked).map_err(invalid)?.len();
    (&mut checked[used..]).write_all(payload)?;
    start.copy_from_slice(&[&MAGIC[..], &checksum(checked)].concat());
    Ok(page)
}

/// Returns the header and the payload of a page, or `None` if it is damaged.
pub(super) fn decode(page: &Page) -> Option<(Header, &[u8])> {
    let (stored, checked) = page.strip_prefix(MAGIC)?.split_first_chunk()?;
    (*stored == checksum(checked)).then(|| postcard::from_bytes(checked).ok())?
}

fn checksum(bytes: &[u8]) -> [u8; 4] {
    let mut crc = Crc::new();
    crc.update(bytes);
    crc.sum().to_le_bytes()
}

/// Returns the payload of a frame.
pub(super) fn pack(edits: impl Iterator<Item = io::Result<Edit>>) -> io::Result<Vec<u8>> {
    let mut rows = edits.map(|edit| encode_row(edit?));

    // A frame takes a whole page anyway, and a compressor has to map and clear 350 kB.
    let mut start = Vec::new();
    while start.len() <= PAYLOAD - STORED_OVERHEAD {
        match rows.next() {
            Some(row) => start.append(&mut row?),
            None => return stored_stream(&start),
        }
    }

    // Level 1 has only fixed Huffman codes, which enlarge encrypted values.
    let mut encoder = ZlibEncoder::new(Vec::new(), Compression::new(2));
    encoder.write_all(&start)?;
    for row in rows {
        encoder.write_all(&row?)?;
    }
    encoder.finish()
}

fn encode_row((key, value): Edit) -> io::Result<Vec<u8>> {
    let mut row = postcard::to_allocvec(&(key, value.as_ref().map(Vec::len))).map_err(invalid)?;
    row.append(&mut value.unwrap_or_default());
    Ok(row)
}

/// Returns a zlib stream (RFC 1950) of one block without compression (RFC 1951, section 3.2.4).
fn stored_stream(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let length = u16::try_from(bytes.len()).map_err(io::Error::other)?;
    let checksum = zlib_rs::adler32::adler32(1, bytes);
    Ok([&STORED_START[..], &length.to_le_bytes(), &(!length).to_le_bytes(), bytes, &checksum.to_be_bytes()].concat())
}

/// Applies the payload of a frame to `rows`.
pub(super) fn apply(payload: &[u8], rows: &mut Rows) -> io::Result<()> {
    let mut bytes = Vec::new();
    ZlibDecoder::new(payload).read_to_end(&mut bytes)?;

    let mut rest = &bytes[..];
    while !rest.is_empty() {
        let ((key, value), after) = postcard::take_from_bytes::<(RowKey, Option<&[u8]>)>(rest).map_err(invalid)?;
        match value {
            Some(value) => rows.insert(key, value.to_vec()),
            None => rows.remove(&key),
        };
        rest = after;
    }
    Ok(())
}

fn invalid(error: postcard::Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compressible_rows_take_one_page_at_any_size_around_it() {
        for size in (0..3).chain(PAYLOAD - 40..PAYLOAD + 40) {
            let rows = Rows::from([(RowKey::fact("a"), vec![7; size]), (RowKey::fact("b"), vec![1, 2])]);
            let removal = (RowKey::fact("gone"), None);
            let edits = rows.clone().into_iter().map(|(key, value)| (key, Some(value))).chain([removal]);

            let payload = pack(edits.map(Ok)).unwrap();
            assert!(payload.len() <= PAYLOAD, "{size}");

            let mut read = Rows::from([(RowKey::fact("gone"), vec![0])]);
            apply(&payload, &mut read).unwrap();
            assert_eq!(read, rows, "{size}");
        }
    }
}
