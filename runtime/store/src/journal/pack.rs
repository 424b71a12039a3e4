//! Encodes rows as the payloads of a frame's pages, one page at a time.
//!
//! The joined payloads are a zlib stream (RFC 1950) of rows in the postcard format. Compression restarts before each
//! large row, so that the row can be read without the earlier pages.

use std::io;

use flate2::{Compress, Compression, FlushCompress};
use zlib_rs::adler32::adler32;

use crate::cipher::ENCRYPTED_VERSION;
use crate::page::{PAYLOAD, Restart, invalid};
use crate::rows::{Edit, Table};
use crate::value::Span;

/// Maximum number of pages that are held in memory and written at once.
pub(super) const MAX_CHUNKS: usize = 256;

const ZLIB_HEADER: [u8; 2] = [0x78, 0x01];
/// The first byte of a block without compression (RFC 1951, section 3.2.4), and that of the last such block.
const STORED_BLOCK: u8 = 0;
const LAST_STORED_BLOCK: u8 = 1;
/// Size of a stream of one such block without its data: the headers, the length twice and a checksum.
const STORED_OVERHEAD: usize = 11;

pub(super) type Edits<'a> = &'a mut dyn Iterator<Item = io::Result<Edit>>;
type Emit<'a> = &'a mut dyn FnMut(Chunk) -> io::Result<()>;

/// The part of a frame that one page holds.
#[derive(Default)]
pub(super) struct Chunk {
    pub(super) payload: Vec<u8>,
    pub(super) restart: Option<Restart>,
}

/// A frame that has been measured. Each page states the length of its frame, so a long one is encoded twice.
pub(super) struct Measured {
    pub(super) pages: usize,
    /// All pages, unless there are more than [`MAX_CHUNKS`].
    pub(super) chunks: Vec<Chunk>,
    pub(super) spans: Vec<Option<Span>>,
}

pub(super) fn measure(edits: Edits<'_>) -> io::Result<Measured> {
    let mut pages = 0;
    let mut chunks = Vec::new();
    let spans = pack(edits, &mut |chunk| {
        pages += 1;
        chunks.push(chunk);
        if pages > MAX_CHUNKS {
            chunks.clear();
        }
        Ok(())
    })?;
    Ok(Measured { pages, chunks, spans })
}

/// Passes each page to `emit`. Returns an entry for each edit, with its span if it is large, or none if no edit can be.
pub(super) fn pack(edits: Edits<'_>, emit: Emit<'_>) -> io::Result<Vec<Option<Span>>> {
    let mut packer = Packer { emit, chunk: Chunk::default(), deflate: None, offset: 0, checksum: 1 };
    packer.output(&ZLIB_HEADER)?;

    // A frame takes a whole page anyway, and a compressor has to map and clear 350 kB.
    let mut first = Vec::new();
    let mut start = Vec::new();
    while start.len() <= PAYLOAD - STORED_OVERHEAD {
        let Some(edit) = edits.next().transpose()? else { return packer.finish(&start).map(|()| Vec::new()) };
        start.append(&mut encode_row(&edit)?);
        first.push(Ok(edit));
    }
    drop(start);

    let mut spans = Vec::new();
    for edit in first.into_iter().chain(edits) {
        spans.push(packer.add(&edit?)?);
    }
    packer.finish(&[])?;
    Ok(spans)
}

fn encode_row((key, value): &Edit) -> io::Result<Vec<u8>> {
    let mut row = postcard::to_allocvec(&(key, value.as_ref().map(Vec::len))).map_err(invalid)?;
    row.extend_from_slice(value.as_deref().unwrap_or_default());
    Ok(row)
}

struct Packer<'a> {
    emit: Emit<'a>,
    chunk: Chunk,
    deflate: Option<Compress>,
    /// Number of bytes before compression.
    offset: u64,
    checksum: u32,
}

impl Packer<'_> {
    fn add(&mut self, edit: &Edit) -> io::Result<Option<Span>> {
        let row = encode_row(edit)?;
        let value = edit.1.as_deref().unwrap_or_default();
        let is_large = edit.0.is_large(value.len());
        if is_large {
            self.end_compression()?;
            self.make_room()?;
            self.chunk.restart.get_or_insert(Restart { at: self.chunk.payload.len(), offset: self.offset });
        }

        // Ciphertext does not shrink, and its random nonce must not affect the length of the frame.
        if edit.0.0 == Table::Objects && value.first() == Some(&ENCRYPTED_VERSION) {
            row.chunks(usize::from(u16::MAX)).try_for_each(|block| self.store(STORED_BLOCK, block))?;
        } else {
            self.compress(&row, FlushCompress::None)?;
        }

        self.checksum = adler32(self.checksum, &row);
        self.offset += row.len() as u64;
        Ok(is_large.then(|| Span::new(self.offset - value.len() as u64, value)))
    }

    fn finish(mut self, rest: &[u8]) -> io::Result<()> {
        self.store(LAST_STORED_BLOCK, rest)?;
        self.output(&adler32(self.checksum, rest).to_be_bytes())?;
        (self.emit)(self.chunk)
    }

    fn store(&mut self, kind: u8, block: &[u8]) -> io::Result<()> {
        self.end_compression()?;
        let [low, high] = u16::try_from(block.len()).map_err(io::Error::other)?.to_le_bytes();
        self.output(&[kind, low, high, !low, !high])?;
        self.output(block)
    }

    fn compress(&mut self, mut input: &[u8], flush: FlushCompress) -> io::Result<()> {
        let mut buffer = [0; PAYLOAD];
        loop {
            // Level 1 has only fixed Huffman codes, which enlarge random data.
            let deflate = self.deflate.get_or_insert_with(|| Compress::new(Compression::new(2), false));
            let read = deflate.total_in();
            let written = deflate.total_out();
            deflate.compress(input, &mut buffer, flush)?;

            input = &input[(deflate.total_in() - read) as usize..];
            let len = (deflate.total_out() - written) as usize;
            self.output(&buffer[..len])?;
            if input.is_empty() && len < buffer.len() {
                return Ok(());
            }
        }
    }

    /// Ends the current block at a byte boundary. No later block refers to the data before it.
    fn end_compression(&mut self) -> io::Result<()> {
        if self.deflate.as_ref().is_some_and(|deflate| deflate.total_in() > 0) {
            self.compress(&[], FlushCompress::Sync)?;
            self.deflate.iter_mut().for_each(Compress::reset);
        }
        Ok(())
    }

    fn output(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            self.make_room()?;
            let (part, rest) = bytes.split_at(bytes.len().min(PAYLOAD - self.chunk.payload.len()));
            self.chunk.payload.extend_from_slice(part);
            bytes = rest;
        }
        Ok(())
    }

    fn make_room(&mut self) -> io::Result<()> {
        if self.chunk.payload.len() < PAYLOAD { Ok(()) } else { (self.emit)(std::mem::take(&mut self.chunk)) }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;
    use crate::rows::RowKey;

    /// Checks that a frame decodes as one stream, as release 3 reads it, and returns its number of pages.
    fn round_trip(edits: &[Edit]) -> usize {
        let measured = measure(&mut edits.iter().cloned().map(Ok)).unwrap();
        let payload: Vec<u8> = measured.chunks.into_iter().flat_map(|chunk| chunk.payload).collect();
        let mut bytes = Vec::new();
        flate2::bufread::ZlibDecoder::new(&payload[..]).read_to_end(&mut bytes).unwrap();

        let mut rest = &bytes[..];
        for expected in edits {
            let (edit, after) = postcard::take_from_bytes::<Edit>(rest).unwrap();
            assert!(edit == *expected, "{:?}", expected.0);
            rest = after;
        }
        assert!(rest.is_empty());
        measured.pages
    }

    #[test]
    fn compressible_rows_take_one_page_at_any_size_around_it() {
        for size in (0..3).chain(PAYLOAD - 40..PAYLOAD + 40) {
            let rows = [("a", Some(vec![7; size])), ("b", Some(vec![1, 2])), ("gone", None)];
            assert_eq!(round_trip(&rows.map(|(name, value)| (RowKey::fact(name), value))), 1, "{size}");
        }
    }

    #[test]
    fn restarts_and_stored_blocks_form_one_zlib_stream() {
        let rows = [(1, 50), (2, 70_000), (1, 50), (1, 90_000), (1, 9000), (2, 50), (2, 9000), (1, 50)];
        round_trip(&rows.map(|(format, len): (u8, u32)| {
            let noise = (0..len).map(|n| crate::value::digest(&n.to_le_bytes()).to_le_bytes()[3]);
            (RowKey(Table::Objects, "secrets\0a\0b".into()), Some([format].into_iter().chain(noise).collect()))
        }));
    }
}
