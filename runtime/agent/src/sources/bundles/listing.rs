//! Lists the entries of the bundle inbox, with fingerprints that show when they change.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use husk_images::is_layout;
use husk_util::is_disk_fault;

/// Maximum number of inbox entries that are scanned.
const MAX_ENTRIES: usize = 1000;
/// Maximum number of files and maximum depth that are checked for changes in a bundle directory.
const MAX_FILES_PER_BUNDLE: usize = 10_000;
const MAX_DEPTH: usize = 4;

/// Fingerprint that distinguishes versions of a file or directory without reading its contents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Fingerprint {
    files: usize,
    bytes: u64,
    /// The latest modification time, as seconds and nanoseconds since the Unix epoch.
    pub(super) newest: (i64, i64),
    /// Device and inode numbers.
    pub(super) inode: (u64, u64),
}

/// Lists the entries that are imported or reported, or the directory itself if it is a layout.
///
/// An entry that cannot be examined is added to `unreadable`. If it were forgotten, it could later replace a newer bundle.
pub(super) fn list(dir: &Path, unreadable: &mut Vec<PathBuf>) -> io::Result<Vec<(PathBuf, Fingerprint)>> {
    let may_be_layout =
        |dir: &Path| is_layout(dir) || fs::metadata(dir.join("oci-layout")).is_err_and(|it| is_disk_fault(&it));
    if may_be_layout(dir) {
        return Ok(vec![(dir.to_path_buf(), stamp(dir)?)]);
    }
    let entries = fs::read_dir(dir)?.take(MAX_ENTRIES).collect::<io::Result<Vec<_>>>()?;
    let is_candidate = |path: &PathBuf| {
        let is_hidden = path.file_name().is_none_or(|name| name.to_string_lossy().starts_with('.'));
        !is_hidden && (!path.is_dir() || may_be_layout(path) || is_archive(path) || has_archives(path))
    };

    let mut found = Vec::new();
    for path in entries.iter().map(fs::DirEntry::path).filter(is_candidate) {
        match stamp(&path) {
            Ok(stamp) => found.push((path, stamp)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(_) => unreadable.push(path),
        }
    }
    Ok(found)
}

pub(super) fn is_archive(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("tar"))
}

fn has_archives(dir: &Path) -> bool {
    fs::read_dir(dir).into_iter().flatten().take(MAX_ENTRIES).flatten().any(|entry| is_archive(&entry.path()))
}

pub(super) fn stamp(path: &Path) -> io::Result<Fingerprint> {
    let metadata = fs::metadata(path)?;
    let inode = (metadata.dev(), metadata.ino());
    let mut stamp = Fingerprint { files: 0, bytes: 0, newest: (0, 0), inode };
    add_to_fingerprint(path, &metadata, MAX_DEPTH, &mut stamp)?;
    Ok(stamp)
}

fn add_to_fingerprint(path: &Path, metadata: &Metadata, depth: usize, stamp: &mut Fingerprint) -> io::Result<()> {
    stamp.files += 1;
    stamp.bytes = stamp.bytes.wrapping_add(metadata.len());
    stamp.newest = stamp.newest.max((metadata.mtime(), metadata.mtime_nsec()));
    if metadata.is_dir() && depth > 0 {
        for entry in fs::read_dir(path)?.take(MAX_FILES_PER_BUNDLE.saturating_sub(stamp.files)) {
            let path = entry?.path();
            add_to_fingerprint(&path, &fs::symlink_metadata(&path)?, depth - 1, stamp)?;
        }
    }
    Ok(())
}

pub(super) fn age(stamp: &Fingerprint, wall_time: SystemTime) -> Option<Duration> {
    let (seconds, nanos) = stamp.newest;
    let newest = Duration::new(u64::try_from(seconds).ok()?, u32::try_from(nanos).ok()?);
    wall_time.duration_since(SystemTime::UNIX_EPOCH + newest).ok()
}
