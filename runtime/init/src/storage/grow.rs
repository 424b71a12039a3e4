//! Grows the data partition and its file system to fill the card.
//!
//! The partition table stays valid after each write, and the kernel journals the resize. Whatever a power cut
//! interrupts is continued at the next boot.

use std::fs::File;
use std::path::Path;
use std::{io, thread};

use husk_slots::Partitions;
use rustix::ioctl::{NoArg, Opcode, Updater, ioctl, opcode};

use crate::journal::log;
use crate::paths::DATA;
use crate::storage::disks;
use crate::storage::superblock::Superblock;
use crate::system::watchdog::Watchdog;

/// `BLKRRPART` of linux/fs.h.
const REREAD_PARTITIONS: Opcode = opcode::none(0x12, 95);
/// `BLKPG` and `BLKPG_RESIZE_PARTITION` of linux/blkpg.h.
const CHANGE_PARTITION: Opcode = opcode::none(0x12, 105);
const RESIZE: i32 = 3;
/// Minimum number of bytes by which a file system grows. The kernel omits a last block group that has no room for its
/// own metadata, so a smaller remainder would be retried at every boot.
const MIN_GROWTH: u64 = 16 << 20;

/// `struct blkpg_ioctl_arg`.
#[repr(C)]
struct Request {
    operation: i32,
    flags: i32,
    length: i32,
    partition: *mut NewSize,
}

/// `struct blkpg_partition`.
#[repr(C)]
struct NewSize {
    start: u64,
    length: u64,
    number: i32,
    names: [u8; 128],
}

/// Extends a partition to the end of its disk, if it is the last one.
pub(crate) fn partition(device: &Path) {
    let Some(disk) = disks::parent(device) else { return };
    let (Some(start), Some(size)) = (disks::bytes(device, "start"), disks::bytes(&disk, "size")) else { return };
    if let Err(error) = rewrite_table(&disk, device, start, size) {
        log(format_args!("{}: cannot grow the partition: {error}", device.display()));
    }
}

fn rewrite_table(disk: &Path, device: &Path, start: u64, disk_size: u64) -> io::Result<()> {
    let disk = File::options().read(true).write(true).open(disk)?;
    if !husk_slots::grow(&disk, start, disk_size, disks::sector_size(device))? {
        return Ok(());
    }

    // The kernel reads a whole table only while no partition is mounted, and the slot may be.
    let Some(data) = Partitions::read(&disk, disk_size).map(|card| card.data).filter(|data| data.range.start == start)
    else {
        // SAFETY: this request has no argument.
        return Ok(unsafe { ioctl(&disk, NoArg::<{ REREAD_PARTITIONS }>::new()) }?);
    };
    let number = disks::attribute(device, "partition").unwrap_or_default() as i32;
    let mut partition = NewSize { start, length: data.size(), number, names: [0; _] };
    let mut request =
        Request { operation: RESIZE, flags: 0, length: size_of::<NewSize>() as i32, partition: &raw mut partition };
    // SAFETY: both structs have the kernel's layout, and are valid during the call.
    Ok(unsafe { ioctl(&disk, Updater::<CHANGE_PARTITION, _>::new(&mut request)) }?)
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
