//! Compressed deltas between two files in memory, which images use for their blobs.

use std::io::{self, Read, Write as _};

use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;

use super::{Patched, encode};

/// Returns the compressed delta that produces `content` from `base`, which may be empty.
pub fn pack(base: &[u8], content: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(&encode(base, content))?;
    encoder.finish()
}

/// Applies the result of [`pack`], and passes exactly `size` bytes to `output`, whatever the delta claims.
pub fn unpack(packed: impl Read, base: &[u8], size: u64, output: &mut dyn io::Write) -> io::Result<()> {
    let read_base = |offset: u64, buffer: &mut [u8]| {
        let rest = usize::try_from(offset).ok().and_then(|offset| base.get(offset..));
        rest.unwrap_or_default().read_exact(buffer)
    };

    let instructions = io::BufReader::new(DeflateDecoder::new(packed));
    io::copy(&mut Patched::new(instructions, size, &read_base, base.len() as u64), output).map(drop)
}
