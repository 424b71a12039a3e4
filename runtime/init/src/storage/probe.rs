//! Distinguishes a card that fails as a whole from one with a few bad blocks.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;

use rustix::fs::{Advice, fadvise};

use crate::storage::disks;

/// Size in bytes of a block of the data partition.
pub(super) const BLOCK: usize = 4096;
/// Number of blocks that are sampled, and the maximum number of them that may be unreadable.
const SAMPLES: u64 = 64;
const MAX_BAD_SAMPLES: usize = 2;
/// Offset of the magic number in the first copy of the superblock.
const BACKUP_MAGIC: u64 = 32_768 * BLOCK as u64 + 0x38;
/// Number of bytes of the file system that one block of group descriptors describes.
const DESCRIBED_BYTES: u64 = 8 << 30;
/// Maximum number of records that are read from the kernel's log at once.
const MAX_RECORDS: usize = 100_000;

/// Returns whether reads fail all over a partition.
pub(super) fn is_failing(device: &Path) -> bool {
    bad_samples(device) > MAX_BAD_SAMPLES
}

/// Returns whether all samples are readable, and a write succeeds. The partition must not be mounted read-write.
pub(super) fn is_healthy(device: &Path) -> bool {
    bad_samples(device) == 0 && rewrite_last_block(device).is_ok()
}

fn rewrite_last_block(device: &Path) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(device)?;
    let offset = (disks::bytes(device, "size").unwrap_or_default() / BLOCK as u64).saturating_sub(1) * BLOCK as u64;

    let mut block = [0; BLOCK];
    file.read_exact_at(&mut block, offset)?;
    file.write_all_at(&block, offset)?;
    file.sync_data()
}

fn bad_samples(device: &Path) -> usize {
    let Ok(file) = open_uncached(device) else { return usize::MAX };
    let step = disks::bytes(device, "size").unwrap_or_default() / BLOCK as u64 / SAMPLES;
    (0..SAMPLES).filter(|sample| !is_readable(&file, sample * step)).count()
}

/// Overwrites an unreadable superblock or block of group descriptors, if it has a copy. `e2fsck` restores these blocks
/// if they are invalid, but not if they are unreadable.
pub(super) fn clear_unreadable_start(device: &Path) -> io::Result<()> {
    let file = open_uncached(device)?;
    let mut magic = [0; 2];
    file.read_exact_at(&mut magic, BACKUP_MAGIC)?;
    if u16::from_le_bytes(magic) != 0xef53 {
        return Ok(());
    }

    let last = disks::bytes(device, "size").unwrap_or_default().div_ceil(DESCRIBED_BYTES);
    for block in (0..=last).filter(|block| !is_readable(&file, *block)) {
        let writer = File::options().write(true).open(device)?;
        writer.write_all_at(&[0; BLOCK], block * BLOCK as u64)?;
        writer.sync_data()?;
    }
    Ok(())
}

fn open_uncached(device: &Path) -> io::Result<File> {
    let file = File::open(device)?;
    fadvise(&file, 0, None, Advice::DontNeed)?;
    fadvise(&file, 0, None, Advice::Random)?;
    Ok(file)
}

fn is_readable(file: &File, block: u64) -> bool {
    file.read_exact_at(&mut [0; BLOCK], block * BLOCK as u64).is_ok()
}

/// A position in the kernel's log, in which each failed request to a disk causes an error.
pub(super) struct KernelLog(Option<File>);

impl KernelLog {
    /// Opens the log at the start of this boot.
    pub(super) fn open() -> Self {
        Self(File::options().read(true).custom_flags(libc::O_NONBLOCK).open("/dev/kmsg").ok())
    }

    /// Returns whether the kernel may have logged an error since the last call.
    pub(super) fn has_new_errors(&mut self) -> bool {
        let Some(log) = &mut self.0 else { return true };
        let mut record = vec![0; 8192];
        let mut has_errors = false;

        for _ in 0..MAX_RECORDS {
            match log.read(&mut record) {
                // A record starts with its priority, and `KERN_ERR` is 3.
                Ok(_) => has_errors |= matches!(record[..2], [b'0'..=b'3', b',']),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(_) => has_errors = true,
            }
        }
        has_errors
    }
}
