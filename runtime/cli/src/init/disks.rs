//! Disks and their partitions, as the kernel has found them so far.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// Where ext4 has its mark and its label, from the beginning of a partition.
const MAGIC: (u64, [u8; 2]) = (1024 + 0x38, [0x53, 0xef]);
const LABEL: u64 = 1024 + 0x78;

/// Their files in `/dev`, in order. Cards come before sticks.
pub(super) fn all() -> Vec<PathBuf> {
    let entries = fs::read_dir("/sys/class/block").into_iter().flatten().flatten();
    let mut all: Vec<_> =
        entries.map(|entry| Path::new("/dev").join(entry.file_name())).filter(|disk| disk.exists()).collect();
    all.sort();
    all
}

/// The one that a path or `LABEL=name` means. Which number a card gets differs from board to board.
pub(super) fn find(name: &str) -> Option<PathBuf> {
    match name.strip_prefix("LABEL=") {
        Some(wanted) => all().into_iter().find(|disk| label(disk).is_some_and(|label| label == wanted)),
        None => Some(PathBuf::from(name)).filter(|disk| disk.exists()),
    }
}

/// The label of the ext4 that is on one; none for anything else.
pub(super) fn label(disk: &Path) -> Option<String> {
    let (disk, mut magic, mut label) = (File::open(disk).ok()?, [0; 2], [0; 16]);
    disk.read_exact_at(&mut magic, MAGIC.0).and_then(|()| disk.read_exact_at(&mut label, LABEL)).ok()?;
    (magic == MAGIC.1).then(|| String::from_utf8_lossy(&label).trim_end_matches('\0').to_owned())
}
