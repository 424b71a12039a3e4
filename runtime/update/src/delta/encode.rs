//! Computes a delta.
//!
//! As in bsdiff, the image is divided into segments that each resemble a part of the base. The encoder stays with the
//! current part until another one matches clearly better. It finds candidates in a hash table, not a suffix array.

use super::{ADD, COPY, INSERT};

/// Number of bytes that are hashed to find a match.
const WINDOW: usize = 12;
/// Distance between the indexed positions of the base. Every match of `WINDOW + STRIDE - 1` bytes contains one.
const STRIDE: usize = 4;
/// Number of additional matching bytes for which another part of the base is worth a new instruction.
const MIN_GAIN: usize = 8;
/// Minimum number of unchanged bytes for which `COPY` is smaller than compressed zeros in an `ADD`.
const MIN_COPY: usize = 1024;

/// Returns the uncompressed instructions that produce `image` from `base`.
pub(crate) fn encode(base: &[u8], image: &[u8]) -> Vec<u8> {
    let (index, mut output) = (Index::new(base), Output::default());
    if base.is_empty() {
        output.insert(image);
        return output.bytes;
    }
    // The current segment starts at `start` in the image, and at `base_start` in the base.
    let (mut start, mut base_start, mut position) = (0, 0, 0);
    while position < image.len() {
        let (rest, aligned) = (&image[position..], base.get(base_start + position - start..).unwrap_or_default());
        let found = if rest.first() == aligned.first() { None } else { index.find(rest) };
        let Some((candidate, length)) = found else {
            position += 1;
            continue;
        };
        let score = rest[..length].iter().zip(aligned).filter(|(new, old)| new == old).count();
        if length > score + MIN_GAIN {
            let (kept, claimed) = split(&image[start..position], &base[base_start..], &base[..candidate]);
            output.similar(&image[start..start + kept], base, base_start);
            output.insert(&image[start + kept..position - claimed]);
            (start, base_start) = (position - claimed, candidate - claimed);
        }
        position += length;
    }
    let (kept, _) = split(&image[start..], &base[base_start..], &[]);
    output.similar(&image[start..start + kept], base, base_start);
    output.insert(&image[start + kept..]);
    output.bytes
}

/// Returns the lengths of the start of `bytes` that resembles the start of `before`, and of the end that resembles the
/// end of `after`. They do not overlap.
fn split(bytes: &[u8], before: &[u8], after: &[u8]) -> (usize, usize) {
    let kept = similar_length(bytes.iter().zip(before));
    (kept, similar_length(bytes[kept..].iter().rev().zip(after.iter().rev())))
}

/// Returns the length of the prefix in which equal pairs outnumber the others by the most.
fn similar_length<'a>(pairs: impl Iterator<Item = (&'a u8, &'a u8)>) -> usize {
    let (mut score, mut best_score, mut best_length) = (0_i64, 0, 0);
    for (index, (new, old)) in pairs.enumerate() {
        score += if new == old { 1 } else { -1 };
        if score > best_score {
            (best_score, best_length) = (score, index + 1);
        }
    }
    best_length
}

fn common_prefix(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

/// A hash table from windows of the base to their offsets. A collision only loses a candidate.
struct Index<'a> {
    base: &'a [u8],
    offsets: Vec<u32>,
}

impl<'a> Index<'a> {
    fn new(base: &'a [u8]) -> Self {
        let mut index = Self { base, offsets: vec![0; (base.len() / STRIDE * 2).next_power_of_two()] };
        for offset in (0..base.len()).step_by(STRIDE) {
            if let (Some(bucket), Ok(offset)) = (index.bucket(&base[offset..]), u32::try_from(offset)) {
                index.offsets[bucket] = offset;
            }
        }
        index
    }

    /// Returns the bucket for the window at the start of `bytes`. A run of one byte has none, because it matches in
    /// many useless places and compresses well by itself.
    fn bucket(&self, bytes: &[u8]) -> Option<usize> {
        let window = bytes.first_chunk::<WINDOW>().filter(|window| window.iter().any(|byte| *byte != window[0]))?;
        let mix = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let hash = usize::try_from(window.iter().fold(0, mix) >> 32).ok()?;
        Some(hash & (self.offsets.len() - 1))
    }

    /// Returns the offset and the length of a part of the base with which `bytes` starts.
    fn find(&self, bytes: &[u8]) -> Option<(usize, usize)> {
        let offset = usize::try_from(self.offsets[self.bucket(bytes)?]).ok()?;
        let length = common_prefix(bytes, &self.base[offset..]);
        (length >= WINDOW).then_some((offset, length))
    }
}

#[derive(Default)]
struct Output {
    bytes: Vec<u8>,
    /// The end of the last part of the base that an instruction reads.
    base_offset: usize,
}

impl Output {
    fn number(&mut self, mut number: usize) {
        while number >= 0x80 {
            self.bytes.push(number.to_le_bytes()[0] | 0x80);
            number >>= 7;
        }
        self.bytes.push(number.to_le_bytes()[0]);
    }

    fn insert(&mut self, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.bytes.push(INSERT);
            self.number(bytes.len());
            self.bytes.extend_from_slice(bytes);
        }
    }

    /// Encodes `bytes` as changes to the part of `base` that starts at `offset`.
    fn similar(&mut self, bytes: &[u8], base: &[u8], offset: usize) {
        let old = &base[offset..offset + bytes.len()];
        let (mut start, mut position) = (0, 0);
        while position < bytes.len() {
            let unchanged = common_prefix(&bytes[position..], &old[position..]);
            if unchanged >= MIN_COPY || unchanged == bytes.len() {
                self.add(&bytes[start..position], &old[start..position], offset + start);
                self.base_instruction(COPY, unchanged, offset + position);
                start = position + unchanged;
            }
            position += unchanged + 1;
        }
        self.add(&bytes[start..], &old[start..], offset + start);
    }

    fn add(&mut self, new: &[u8], old: &[u8], offset: usize) {
        if !new.is_empty() {
            self.base_instruction(ADD, new.len(), offset);
            self.bytes.extend(new.iter().zip(old).map(|(new, old)| new.wrapping_sub(*old)));
        }
    }

    fn base_instruction(&mut self, tag: u8, length: usize, offset: usize) {
        self.bytes.push(tag);
        self.number(length);
        self.number(offset.abs_diff(self.base_offset) * 2 - usize::from(offset < self.base_offset));
        self.base_offset = offset + length;
    }
}
