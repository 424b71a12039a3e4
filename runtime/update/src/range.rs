//! Sequential reading of a part of a slot or a file.

use std::io::{self, BufReader, Read};
use std::ops::Range;

/// Size in bytes of the buffers through which data is streamed.
pub(crate) const BUFFER_SIZE: usize = 128 << 10;

struct RangeReader<F> {
    read_at: F,
    rest: Range<u64>,
}

/// Returns a buffered reader of `range`. `read_at` fills a buffer with the bytes at an offset.
pub(crate) fn reader(range: Range<u64>, read_at: impl Fn(u64, &mut [u8]) -> io::Result<()>) -> impl Read {
    BufReader::with_capacity(BUFFER_SIZE, RangeReader { read_at, rest: range })
}

impl<F: Fn(u64, &mut [u8]) -> io::Result<()>> Read for RangeReader<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = at_most(self.rest.end.saturating_sub(self.rest.start), buffer.len());
        if length > 0 {
            (self.read_at)(self.rest.start, &mut buffer[..length])?;
            self.rest.start += length as u64;
        }
        Ok(length)
    }
}

/// Returns the smaller of two lengths.
pub(crate) fn at_most(length: u64, limit: usize) -> usize {
    usize::try_from(length).map_or(limit, |length| length.min(limit))
}
