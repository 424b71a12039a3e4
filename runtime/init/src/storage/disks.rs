//! The disks and partitions that the kernel has detected so far.

use std::fs;
use std::path::{Path, PathBuf};

use husk_slots::SECTOR_SIZE;

use crate::storage::superblock::Superblock;

/// The directory with the attributes of each block device.
const SYSFS: &str = "/sys/class/block";

/// Returns the block devices in `/dev`, sorted by name. SD cards sort before USB drives.
pub(crate) fn all() -> Vec<PathBuf> {
    let entries = fs::read_dir(SYSFS).into_iter().flatten().flatten();
    let mut all: Vec<_> =
        entries.map(|entry| Path::new("/dev").join(entry.file_name())).filter(|disk| disk.exists()).collect();
    all.sort();
    all
}

/// Finds a block device by path or by `LABEL=name`. Labels are needed because device numbers differ between boards.
pub(crate) fn find(name: &str) -> Option<PathBuf> {
    match name.strip_prefix("LABEL=") {
        Some(wanted) => all().into_iter().find(|disk| Superblock::read(disk).is_some_and(|it| it.label() == wanted)),
        None => Some(PathBuf::from(name)).filter(|disk| disk.exists()),
    }
}

/// Returns the directory with the attributes of a block device.
pub(crate) fn sysfs(device: &Path) -> PathBuf {
    Path::new(SYSFS).join(device.file_name().unwrap_or_default())
}

/// Returns the size of the logical sectors of a disk or a partition in bytes.
pub(crate) fn sector_size(device: &Path) -> u64 {
    attribute(parent(device).as_deref().unwrap_or(device), "queue/logical_block_size").unwrap_or(SECTOR_SIZE)
}

/// Returns a numeric sysfs attribute of a block device, such as `ro` or `partition`.
pub(crate) fn attribute(device: &Path, name: &str) -> Option<u64> {
    fs::read_to_string(sysfs(device).join(name)).ok()?.trim().parse().ok()
}

/// Returns `start` or `size` of a block device in bytes. sysfs counts them in units of 512 bytes on every device.
pub(crate) fn bytes(device: &Path, name: &str) -> Option<u64> {
    attribute(device, name).map(|units| units * 512)
}

/// Returns the disk that contains a partition, or `None` if the device is not a partition.
pub(crate) fn parent(partition: &Path) -> Option<PathBuf> {
    attribute(partition, "partition")?;
    let link = fs::read_link(sysfs(partition)).ok()?;
    Some(Path::new("/dev").join(link.parent()?.file_name()?))
}

/// Returns whether a disk or partition is attached by USB.
pub(crate) fn is_on_usb(disk: &Path) -> bool {
    let link = fs::read_link(sysfs(disk));
    link.is_ok_and(|link| link.to_string_lossy().contains("/usb"))
}
