//! The blocks of a card, in memory, and the rules by which requests fail.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::mem;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use fastrand::Rng;

use super::{Access, Damage};

/// Size of a block of the card and of its file system, in bytes.
pub const BLOCK_SIZE: usize = 4096;
static ZEROES: [u8; BLOCK_SIZE] = [0; BLOCK_SIZE];

/// The failure of a request, which the kernel reports as `EIO`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IoError;

/// The requests that fail during passing errors.
pub(super) enum Scope {
    Blocks(BTreeSet<usize>),
    Percent(u8),
}

/// The content and the faults of a card.
pub struct Medium {
    /// The content of each block, or `None` for zeroes.
    blocks: Vec<Option<Vec<u8>>>,
    /// The flushed content of the blocks that were written since the last flush.
    flushed: BTreeMap<usize, Option<Vec<u8>>>,
    /// The passing errors for each [`Access`].
    passing: [Option<Scope>; 2],
    unreadable: BTreeSet<usize>,
    unwritable: BTreeSet<usize>,
    is_powered: bool,
    errors: u64,
    written: u64,
    rng: Rng,
}

impl Medium {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            blocks: Vec::new(),
            flushed: BTreeMap::new(),
            passing: [None, None],
            unreadable: BTreeSet::new(),
            unwritable: BTreeSet::new(),
            is_powered: true,
            errors: 0,
            written: 0,
            rng: Rng::with_seed(seed),
        }
    }

    /// Returns the capacity in bytes.
    pub fn size(&self) -> usize {
        self.blocks.len() * BLOCK_SIZE
    }

    /// Returns the number of requests that have failed while the card had power.
    pub fn errors(&self) -> u64 {
        self.errors
    }

    /// Returns the number of bytes that have been written.
    pub fn written(&self) -> u64 {
        self.written
    }

    /// Returns whether passing errors are in effect.
    pub fn has_passing_errors(&self) -> bool {
        self.passing.iter().any(Option::is_some)
    }

    /// Returns whether any block rejects writes for good.
    pub fn is_worn(&self) -> bool {
        !self.unwritable.is_empty()
    }

    /// Reads a range of bytes.
    pub fn read(&mut self, offset: usize, length: usize) -> Result<Vec<u8>, IoError> {
        self.admit(Access::Read, offset + length)?;

        let mut bytes = Vec::with_capacity(length);
        for (number, part) in parts(offset, length) {
            if self.fails(Access::Read, number) {
                return Err(self.count_error());
            }
            bytes.extend_from_slice(&self.blocks[number].as_deref().unwrap_or(&ZEROES)[part]);
        }
        Ok(bytes)
    }

    /// Writes to the cache. A failed request has written the blocks before the first bad one.
    pub fn write(&mut self, offset: usize, mut bytes: &[u8]) -> Result<(), IoError> {
        self.admit(Access::Write, offset + bytes.len())?;

        for (number, part) in parts(offset, bytes.len()) {
            if self.fails(Access::Write, number) {
                return Err(self.count_error());
            }

            let new = bytes.split_off(..part.len()).expect("the parts add up to the length");
            self.flushed.entry(number).or_insert_with(|| self.blocks[number].clone());
            self.blocks[number].get_or_insert_with(|| ZEROES.to_vec())[part].copy_from_slice(new);
            self.written += new.len() as u64;

            if new.len() == BLOCK_SIZE {
                self.unreadable.remove(&number);
            }
        }
        Ok(())
    }

    /// Makes all writes durable.
    pub fn flush(&mut self) -> Result<(), IoError> {
        self.flushed.clear();
        if self.is_powered { Ok(()) } else { Err(IoError) }
    }

    /// Discards the writes since the last flush, and fails all requests until [`power_on`](Self::power_on).
    pub fn power_off(&mut self) {
        self.is_powered = false;
        for (number, content) in mem::take(&mut self.flushed) {
            self.blocks[number] = content;
        }
    }

    /// Restores the power. All faults remain.
    pub fn power_on(&mut self) {
        self.is_powered = true;
    }

    /// Destroys the content of a block.
    pub fn damage(&mut self, number: usize, damage: Damage) {
        let block = self.blocks[number].get_or_insert_with(|| ZEROES.to_vec());
        match damage {
            Damage::Unreadable | Damage::Zeroes => block.fill(0),
            Damage::Noise => self.rng.fill(block),
            Damage::FlippedBit => block[self.rng.usize(..BLOCK_SIZE)] ^= 1 << self.rng.u8(..8),
        }

        if damage == Damage::Unreadable {
            self.unreadable.insert(number);
        }
    }

    /// Makes every block reject writes for good.
    pub fn wear_out(&mut self) {
        self.wear(0..self.blocks.len());
    }

    pub(super) fn wear(&mut self, numbers: impl Iterator<Item = usize>) {
        self.unwritable.extend(numbers);
    }

    pub(super) fn set_passing(&mut self, access: Access, scope: Option<Scope>) {
        self.passing[access as usize] = scope;
    }

    pub(super) fn is_zero(&self, number: usize) -> bool {
        self.blocks[number].as_ref().is_none_or(|block| *block == ZEROES)
    }

    /// Replaces the content with that of an image file, regardless of faults.
    pub(super) fn load(&mut self, image: &Path) {
        let file = File::open(image).expect("an image");
        let size = file.metadata().expect("a size").len();
        let mut block = ZEROES;
        let read = |offset| {
            file.read_exact_at(&mut block, offset).expect("a whole block");
            (block != ZEROES).then(|| block.to_vec())
        };

        self.blocks = (0..size).step_by(BLOCK_SIZE).map(read).collect();
        self.flushed.clear();
    }

    /// Writes the content to an empty file, regardless of faults.
    pub fn save(&self, image: &File) {
        image.set_len(self.size() as u64).expect("a size");
        for (number, block) in self.blocks.iter().enumerate() {
            if let Some(block) = block {
                image.write_all_at(block, (number * BLOCK_SIZE) as u64).expect("written");
            }
        }
    }

    /// Applies the faults that affect a request as a whole.
    fn admit(&mut self, access: Access, end: usize) -> Result<(), IoError> {
        if !self.is_powered || end > self.size() {
            return Err(IoError);
        }

        match self.passing[access as usize] {
            Some(Scope::Percent(percent)) if self.rng.u8(..100) < percent => Err(self.count_error()),
            _ => Ok(()),
        }
    }

    fn fails(&self, access: Access, number: usize) -> bool {
        let lasting = if access == Access::Read { &self.unreadable } else { &self.unwritable };
        lasting.contains(&number)
            || matches!(&self.passing[access as usize], Some(Scope::Blocks(blocks)) if blocks.contains(&number))
    }

    fn count_error(&mut self) -> IoError {
        self.errors += 1;
        IoError
    }
}

/// Splits a range of bytes into block numbers, each with its range within that block.
fn parts(offset: usize, length: usize) -> impl Iterator<Item = (usize, Range<usize>)> {
    let end = offset + length;
    (offset / BLOCK_SIZE..end.div_ceil(BLOCK_SIZE)).map(move |number| {
        let start = number * BLOCK_SIZE;
        (number, offset.saturating_sub(start)..BLOCK_SIZE.min(end - start))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a medium of three blocks in which every byte is 1.
    fn medium() -> Medium {
        Medium { blocks: vec![Some(vec![1; BLOCK_SIZE]); 3], ..Medium::new(0) }
    }

    #[test]
    fn power_cut_keeps_only_flushed_writes() {
        let mut medium = medium();
        medium.write(BLOCK_SIZE - 1, &[2, 3]).and_then(|()| medium.flush()).expect("flushed");
        medium.write(BLOCK_SIZE, &[4, 4]).expect("written");

        medium.power_off();
        assert_eq!(medium.flush(), Err(IoError));

        medium.power_on();
        assert_eq!(medium.read(BLOCK_SIZE - 2, 4), Ok(vec![1, 2, 3, 1]));
    }

    #[test]
    fn passing_errors_keep_the_content() {
        let mut medium = medium();
        medium.set_passing(Access::Read, Some(Scope::Blocks([1].into())));
        medium.set_passing(Access::Write, Some(Scope::Percent(100)));
        assert_eq!(medium.read(0, 1), Ok(vec![1]));
        assert_eq!(medium.read(BLOCK_SIZE, 1), Err(IoError));
        assert_eq!(medium.write(BLOCK_SIZE, &[2]), Err(IoError));

        medium.set_passing(Access::Read, None);
        assert_eq!(medium.read(BLOCK_SIZE, 1), Ok(vec![1]));
    }

    #[test]
    fn only_a_whole_write_cures_an_unreadable_block() {
        let mut medium = medium();
        medium.damage(0, Damage::Unreadable);
        medium.write(0, &[2; 512]).expect("written");
        assert_eq!(medium.read(0, 1), Err(IoError));

        medium.write(0, &[3; BLOCK_SIZE]).expect("written");
        assert_eq!(medium.read(0, 1), Ok(vec![3]));
    }

    #[test]
    fn write_stops_at_a_worn_block() {
        let mut medium = medium();
        medium.wear(1..2);

        assert_eq!(medium.write(BLOCK_SIZE - 1, &[2, 2]), Err(IoError));
        assert_eq!(medium.read(BLOCK_SIZE - 1, 2), Ok(vec![2, 1]));
    }
}
