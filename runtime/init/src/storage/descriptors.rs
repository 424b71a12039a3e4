//! Detects damaged group descriptors of ext4, which hold the locations of the inode tables.
//!
//! `e2fsck` trusts a wrong location: with `-p` always, and with `-y` if it is plausible. It then finds no inodes, and
//! overwrites the intact copies of the descriptors, which loses every file.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// Size in bytes of a block, and number of blocks in a group. The second group starts with the first copies.
const BLOCK: u64 = 4096;
const GROUP: u64 = 32_768;
/// The options of `e2fsck` that select those copies.
const FROM_COPY: &[&str] = &["-b", "32768", "-B", "4096"];

/// Offsets of fields, named as in the kernel's `struct ext4_super_block`.
const BLOCKS_COUNT_LO: usize = 0x04;
const BLOCKS_PER_GROUP: usize = 0x20;
const MAGIC: usize = 0x38;
const FEATURE_INCOMPAT: usize = 0x60;
const FEATURE_RO_COMPAT: usize = 0x64;
const UUID: usize = 0x68;
const FIRST_META_BG: usize = 0x104;
const CHECKSUM_SEED: usize = 0x270;
/// Bits of the features.
const INCOMPAT_META_BG: u32 = 0x10;
const INCOMPAT_64BIT: u32 = 0x80;
const INCOMPAT_CSUM_SEED: u32 = 0x2000;
const RO_COMPAT_METADATA_CSUM: u32 = 0x400;
/// Offsets of fields in `struct ext4_group_desc`.
const INODE_TABLE_LO: usize = 0x08;
const CHECKSUM: usize = 0x1e;

/// Returns the options that make `e2fsck` use intact descriptors. After an error, it is not safe to run.
pub fn e2fsck_options(device: &Path) -> io::Result<&'static [&'static str]> {
    let file = File::open(device)?;
    let mut superblock = [0; 1024];
    file.read_exact_at(&mut superblock, 1024)?;

    // `e2fsck` handles an invalid superblock itself, and a single group has no copies.
    let field = |offset: usize| u64::from(word(&superblock, offset));
    let mut groups = field(BLOCKS_COUNT_LO).div_ceil(GROUP);
    if field(MAGIC) & 0xffff != 0xef53 || field(BLOCKS_PER_GROUP) != GROUP || groups < 2 {
        return Ok(&[]);
    }

    let features = word(&superblock, FEATURE_INCOMPAT);
    let size: u8 = if features & INCOMPAT_64BIT == 0 { 32 } else { 64 };
    if features & INCOMPAT_META_BG != 0 {
        // Later descriptors are spread over the partition.
        groups = groups.min(field(FIRST_META_BG) * BLOCK / u64::from(size));
    }

    let is_intact = |table: u64, group: u64| -> io::Result<bool> {
        let mut buffer = [0; 64];
        let descriptor = &mut buffer[..usize::from(size)];
        file.read_exact_at(descriptor, table * BLOCK + group * u64::from(size))?;
        Ok(is_valid(&superblock, group, descriptor))
    };
    for group in 0..groups {
        if !is_intact(1, group)? && is_intact(GROUP + 1, group)? {
            return Ok(FROM_COPY);
        }
    }
    Ok(&[])
}

fn is_valid(superblock: &[u8], group: u64, descriptor: &[u8]) -> bool {
    let is_plausible = (1..word(superblock, BLOCKS_COUNT_LO)).contains(&word(descriptor, INODE_TABLE_LO));
    if !is_plausible || word(superblock, FEATURE_RO_COMPAT) & RO_COMPAT_METADATA_CSUM == 0 {
        return is_plausible;
    }

    let seed = if word(superblock, FEATURE_INCOMPAT) & INCOMPAT_CSUM_SEED == 0 {
        crc32c(u32::MAX, &superblock[UUID..][..16])
    } else {
        word(superblock, CHECKSUM_SEED)
    };
    let group = group.to_le_bytes();
    let parts: [&[u8]; 4] = [&group[..4], &descriptor[..CHECKSUM], &[0, 0], &descriptor[CHECKSUM + 2..]];
    parts.into_iter().fold(seed, crc32c).to_le_bytes()[..2] == descriptor[CHECKSUM..][..2]
}

fn crc32c(mut crc: u32, bytes: &[u8]) -> u32 {
    for byte in bytes {
        crc ^= u32::from(*byte);
        for _ in 0..8 {
            crc = (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78);
        }
    }
    crc
}

/// Returns the little-endian field of four bytes at `offset`.
fn word(bytes: &[u8], offset: usize) -> u32 {
    bytes[offset..][..4].iter().rev().fold(0, |number, byte| (number << 8) | u32::from(*byte))
}
