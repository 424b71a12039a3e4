//! Detects changes of a file without reading it.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;

/// The metadata that differs between versions of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileVersion {
    inode: (u64, u64),
    size: u64,
    modified: (i64, i64),
    changed: Option<(i64, i64)>,
}

impl FileVersion {
    /// Returns a version that differs after any change, even one that restores the modification time.
    pub fn of(file: &Metadata) -> Self {
        Self { changed: Some((file.ctime(), file.ctime_nsec())), ..Self::of_content(file) }
    }

    /// Returns a version that ignores changes of the owner, mode and attributes.
    pub fn of_content(file: &Metadata) -> Self {
        let modified = (file.mtime(), file.mtime_nsec());
        Self { inode: (file.dev(), file.ino()), size: file.len(), modified, changed: None }
    }
}
