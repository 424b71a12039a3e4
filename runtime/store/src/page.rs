//! The encoding of the journal's pages.
//!
//! A page is [`MAGIC`], the CRC-32 of the rest of the page, and its [`Header`], payload and optional [`Restart`] in the
//! postcard format.

use std::io::{self, Write as _};

use flate2::Crc;
use serde::{Deserialize, Serialize};

/// Size of a page in bytes. No two frames share a page, so a torn write cannot damage an earlier frame.
pub(crate) const PAGE: usize = 4096;
/// Maximum payload of a page in bytes.
pub(crate) const PAYLOAD: usize = PAGE - 64;
/// The first bytes of every page. The digit is the version of the format.
const MAGIC: &[u8; 8] = b"huskjnl1";
/// Offset of the part that the checksum covers.
const CHECKED: usize = MAGIC.len() + 4;

pub(crate) type Page = [u8; PAGE];

/// The kind of a page. The order of the variants is part of the format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Kind {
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
pub(crate) struct Header {
    pub(crate) kind: Kind,
    /// Number of the frame. A write that fails leaves a gap.
    pub(crate) sequence: u64,
    /// Number of the previous frame that was written completely.
    pub(crate) parent: u64,
    /// Position of the page in its frame.
    pub(crate) index: usize,
    /// Number of pages in the frame.
    pub(crate) count: usize,
    /// Number of pages in each file.
    pub(crate) capacity: usize,
    /// The first restart in the payload. It follows the payload, where release 3 writes zeros and reads nothing.
    #[serde(skip)]
    pub(crate) restart: Option<Restart>,
}

/// The start of a row at which decompression can begin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Restart {
    /// Offset in the page's payload.
    pub(crate) at: usize,
    /// Offset in the decompressed frame.
    pub(crate) offset: u64,
}

pub(crate) fn encode(header: Header, payload: &[u8]) -> io::Result<Page> {
    let mut page = [0; PAGE];
    let (start, checked) = page.split_at_mut(CHECKED);
    // serde would copy the payload one byte at a time.
    let used = postcard::to_slice(&(header, payload.len()), checked).map_err(invalid)?.len();
    (&mut checked[used..]).write_all(payload)?;
    postcard::to_slice(&header.restart, &mut checked[used + payload.len()..]).map_err(invalid)?;
    start.copy_from_slice(&[&MAGIC[..], &checksum(checked)].concat());
    Ok(page)
}

/// Returns the header and the payload of a page, or `None` if it is damaged.
pub(crate) fn decode(page: &Page) -> Option<(Header, &[u8])> {
    let (stored, checked) = page.strip_prefix(MAGIC)?.split_first_chunk()?;
    if *stored != checksum(checked) {
        return None;
    }

    let (header, payload, restart): (Header, &[u8], Option<Restart>) = postcard::from_bytes(checked).ok()?;
    Some((Header { restart, ..header }, payload))
}

fn checksum(bytes: &[u8]) -> [u8; 4] {
    let mut crc = Crc::new();
    crc.update(bytes);
    crc.sum().to_le_bytes()
}

pub(crate) fn invalid(error: postcard::Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.to_string())
}
