//! The disks and partitions that the kernel has detected so far.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// Offsets of the ext4 magic number and label from the start of a partition.
const MAGIC: (u64, [u8; 2]) = (1024 + 0x38, [0x53, 0xef]);
const LABEL: u64 = 1024 + 0x78;

/// Returns the block devices in `/dev`, sorted by name. SD cards sort before USB drives.
pub(crate) fn all() -> Vec<PathBuf> {
    let entries = fs::read_dir("/sys/class/block").into_iter().flatten().flatten();
    let mut all: Vec<_> =
        entries.map(|entry| Path::new("/dev").join(entry.file_name())).filter(|disk| disk.exists()).collect();
    all.sort();
    all
}

/// Finds a block device by path or by `LABEL=name`. Labels are needed because device numbers differ between boards.
pub(crate) fn find(name: &str) -> Option<PathBuf> {
    match name.strip_prefix("LABEL=") {
        Some(wanted) => all().into_iter().find(|disk| label(disk).is_some_and(|label| label == wanted)),
        None => Some(PathBuf::from(name)).filter(|disk| disk.exists()),
    }
}

/// Returns the label of the ext4 file system on `disk`, or `None` if it is not ext4.
pub(crate) fn label(disk: &Path) -> Option<String> {
    let (disk, mut magic, mut label) = (File::open(disk).ok()?, [0; 2], [0; 16]);
    disk.read_exact_at(&mut magic, MAGIC.0).and_then(|()| disk.read_exact_at(&mut label, LABEL)).ok()?;
    (magic == MAGIC.1).then(|| String::from_utf8_lossy(&label).trim_end_matches('\0').to_owned())
}
