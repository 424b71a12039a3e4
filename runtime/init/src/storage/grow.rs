//! Grows the data partition and its file system to fill the card.
//!
//! The partition table changes with one write of a sector, and the kernel journals the resize. Whatever a power cut
//! interrupts is continued at the next boot.

use std::fs::File;
use std::path::Path;
use std::{io, thread};

use husk_slots::layout::PartitionTable;
use husk_slots::{Disk as _, SECTOR_SIZE};
use rustix::ioctl::{NoArg, Opcode, ioctl, opcode};

use crate::journal::log;
use crate::paths::DATA;
use crate::storage::disks;
use crate::storage::superblock::Superblock;
use crate::system::watchdog::Watchdog;

/// `BLKRRPART` of linux/fs.h.
const REREAD_PARTITIONS: Opcode = opcode::none(0x12, 95);
/// Minimum number of bytes by which a file system grows. The kernel omits a last block group that has no room for its
/// own metadata, so a smaller remainder would be retried at every boot.
const MIN_GROWTH: u64 = 16 << 20;

/// Extends a partition to the end of its disk, if it is the last one in a master boot record. No partition of the disk
/// may be in use.
pub(crate) fn partition(device: &Path) {
    let Some(disk) = disks::parent(device) else { return };
    let (Some(start), Some(size)) = (disks::bytes(device, "start"), disks::bytes(&disk, "size")) else { return };
    // The table counts in the disk's own sectors.
    if disks::attribute(&disk, "queue/logical_block_size") == Some(SECTOR_SIZE)
        && let Err(error) = rewrite_table(&disk, start, size)
    {
        log(format_args!("{}: cannot grow the partition: {error}", device.display()));
    }
}

fn rewrite_table(disk: &Path, start: u64, disk_size: u64) -> io::Result<()> {
    let disk = File::options().read(true).write(true).open(disk)?;
    let Some(mut table) = PartitionTable::parse(disk.read_sector(0)?) else { return Ok(()) };
    if table.grow(start, disk_size) {
        disk.write_sector(0, table.as_sector())?;
        // SAFETY: this request has no argument.
        unsafe { ioctl(&disk, NoArg::<{ REREAD_PARTITIONS }>::new()) }?;
    }
    Ok(())
}

/// Extends the mounted ext4 file system to the end of its device. The agent starts afterwards, so that it reports the
/// final capacity.
pub(crate) fn file_system(device: &Path, watchdog: &Watchdog) {
    let (Some(superblock), Some(size)) = (Superblock::read(device), disks::bytes(device, "size")) else { return };
    let blocks = size / superblock.block_size();
    if blocks.saturating_sub(superblock.blocks()) * superblock.block_size() < MIN_GROWTH {
        return;
    }
    log(format_args!("{DATA}: growing to {} MiB", size >> 20));
    let resize = thread::spawn(move || {
        let resized = File::open(DATA).and_then(|root| Ok(rustix::fs::ext4_ioc_resize_fs(root, blocks)?));
        if let Err(error) = resized {
            log(format_args!("{DATA}: cannot grow the file system: {error}"));
        }
    });
    watchdog.wait_for_long_step(|| resize.is_finished());
}
