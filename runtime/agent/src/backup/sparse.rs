//! Describes the holes of a file in GNU tar's format.

use std::fs::File;
use std::ops::Range;

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;
use tar::{EntryType, GnuExtSparseHeader, GnuSparseHeader, Header};

/// Alignment of the ranges in bytes. It is a multiple of tar's block size.
const ALIGNMENT: u64 = 4096;
/// Maximum number of ranges in one file. Later holes are stored as zeros.
const MAX_RANGES: usize = 1 << 16;

/// Returns the ranges of a file that hold data. The last one ends at `length`, and may be empty.
pub(super) fn data_ranges(file: &File, length: u64) -> Vec<Range<u64>> {
    let mut ranges = Vec::new();
    let mut end = 0;
    while end < length {
        let start = match seek(file, SeekFrom::Data(end)) {
            Ok(data) => (data - data % ALIGNMENT).clamp(end, length),
            Err(Errno::NXIO) => length,
            Err(_) => end,
        };

        // The first block holds data, but need not start with it.
        let hole = seek(file, SeekFrom::Hole(start + ALIGNMENT)).ok().filter(|_| ranges.len() < MAX_RANGES);
        end = hole.map_or(length, |hole| hole.next_multiple_of(ALIGNMENT).min(length));
        ranges.push(start..end);
    }
    ranges
}

/// Turns the header of a regular file into that of a sparse one. Returns the blocks that must follow the header.
pub(super) fn describe(header: &mut Header, ranges: &[Range<u64>], length: u64) -> Vec<u8> {
    header.set_entry_type(EntryType::GNUSparse);
    header.set_size(ranges.iter().map(|range| range.end - range.start).sum());

    let mut rest = ranges;
    if let Some(gnu) = header.as_gnu_mut() {
        rest = fill(&mut gnu.sparse, rest);
        gnu.set_is_extended(!rest.is_empty());
        gnu.set_real_size(length);
    }

    let mut blocks = Vec::new();
    while !rest.is_empty() {
        let mut extension = GnuExtSparseHeader::new();
        rest = fill(extension.sparse_mut(), rest);
        extension.set_is_extended(!rest.is_empty());
        blocks.extend_from_slice(extension.as_bytes());
    }
    blocks
}

/// Writes ranges into the slots of a header, and returns those that do not fit.
fn fill<'a>(slots: &mut [GnuSparseHeader], ranges: &'a [Range<u64>]) -> &'a [Range<u64>] {
    for (slot, range) in slots.iter_mut().zip(ranges) {
        slot.set_offset(range.start);
        slot.set_length(range.end - range.start);
    }
    ranges.get(slots.len()..).unwrap_or_default()
}
