//! The superblock of an ext4 file system.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// Offset of the superblock from the start of a partition.
const START: u64 = 1024;
/// Offsets of fields, named as in the kernel's `struct ext4_super_block`.
const BLOCKS_COUNT_LO: usize = 0x04;
const LOG_BLOCK_SIZE: usize = 0x18;
const MAGIC: usize = 0x38;
const STATE: usize = 0x3a;
const FEATURE_COMPAT: usize = 0x5c;
const VOLUME_NAME: usize = 0x78;
const BLOCKS_COUNT_HI: usize = 0x150;
/// Bits of the state.
const VALID_FS: u64 = 1;
const ERROR_FS: u64 = 2;
/// Bit of the compatible features.
const HAS_JOURNAL: u64 = 4;

/// A copy of a superblock.
pub(crate) struct Superblock([u8; 1024]);

impl Superblock {
    /// Reads the superblock of a device. Returns `None` if the device has no ext4 file system.
    pub(crate) fn read(device: &Path) -> Option<Self> {
        let mut superblock = Self([0; _]);
        File::open(device).ok()?.read_exact_at(&mut superblock.0, START).ok()?;
        (superblock.number(MAGIC, 2) == 0xef53).then_some(superblock)
    }

    pub(crate) fn label(&self) -> String {
        String::from_utf8_lossy(&self.0[VOLUME_NAME..][..16]).trim_end_matches('\0').to_owned()
    }

    /// Returns whether the kernel has found an error since the last check.
    pub(crate) fn has_errors(&self) -> bool {
        self.number(STATE, 2) & ERROR_FS != 0
    }

    /// Returns whether a file system without a journal was not unmounted. One with a journal needs no check then.
    pub(crate) fn is_dirty(&self) -> bool {
        self.number(STATE, 2) & VALID_FS == 0
    }

    pub(crate) fn has_journal(&self) -> bool {
        self.number(FEATURE_COMPAT, 4) & HAS_JOURNAL != 0
    }

    /// Returns the size of a block in bytes, which is at most 64 KiB.
    pub(crate) fn block_size(&self) -> u64 {
        1024 << self.number(LOG_BLOCK_SIZE, 4).min(6)
    }

    pub(crate) fn blocks(&self) -> u64 {
        (self.number(BLOCKS_COUNT_HI, 4) << 32) | self.number(BLOCKS_COUNT_LO, 4)
    }

    /// Returns the little-endian field of `size` bytes at `offset`.
    fn number(&self, offset: usize, size: usize) -> u64 {
        self.0[offset..][..size].iter().rev().fold(0, |number, byte| (number << 8) | u64::from(*byte))
    }
}
