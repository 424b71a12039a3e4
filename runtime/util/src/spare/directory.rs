//! Tells a file that a file system check has removed from one that a user has removed. Both leave a spare behind.
//!
//! A user's removal changes the directory's modification time, and `e2fsck` does not. So an extended attribute of the
//! directory, its *mark*, records that time and the boot whenever every spare has its file.

use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{XattrFlags, fsetxattr, getxattr, lremovexattr, lsetxattr};

use super::{Removal, checksum, is_missing, modified, protect, spare_path};
use crate::disk_fault::is_disk_fault;

/// Name of the mark. It is short, so that it fits into the inode.
const MARK: &str = "user.hskm";
/// Name of the attribute by which a file is found in `lost+found`.
const LABEL: &str = "user.husk";
/// Name of the attribute of a spare whose file is known to be lost. It outlasts changes of the directory.
const LOST: &str = "user.hskl";
/// Stands for the boot in the mark of an agent that has shut down. Every later change is a user's.
const SEALED: [u8; 8] = [0; 8];
/// Maximum size in bytes of a user's file that gets a spare.
const MAX_USER_FILE: u64 = 4 << 20;

/// The modification time of a directory, and the checksum of the boot ID.
type Mark = [[u8; 8]; 2];

/// The party that usually adds and removes the entries of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writer {
    /// Any change of the directory may have been a removal.
    User,
    /// The mark is often outdated. A change in an earlier boot is the agent's own if it has written there since.
    Agent,
}

/// Restores the files that a file system check has removed from a directory, and then calls `protect_files`.
///
/// Returns `false` while the directory is unreadable or a lost file cannot be restored.
pub fn protect_directory(dir: &Path, writer: Writer, protect_files: &mut dyn FnMut()) -> bool {
    let orphans = match orphans(dir) {
        Err(error) if is_disk_fault(&error) => return false,
        listed => listed.unwrap_or_default(),
    };

    // The first repair changes the directory's time, so the finding is recorded before it.
    if !orphans.iter().all(|path| is_lost(path)) && were_lost(dir, writer, &orphans) {
        let is_recorded =
            orphans.iter().all(|path| lsetxattr(&*spare_path(path), LOST, b"", XattrFlags::empty()).is_ok());
        if !is_recorded {
            orphans.iter().for_each(|path| protect(path, Removal::IsDamage, |_| true));
            return !orphans.iter().any(|path| is_missing(path));
        }
    }

    protect_files();

    // The agent's own activity must not cause a further write.
    let is_current = read_mark(dir).is_some_and(|[_, marked]| marked == boot());
    if !(writer == Writer::Agent && is_current && has_newer_entry(dir)) {
        mark(dir);
    }
    !orphans.iter().any(|path| is_lost(path))
}

/// Protects the files that users put into a directory, and undoes no edit. Returns as [`protect_directory`] does.
pub fn protect_user_files(dir: &Path, is_protected: fn(&OsStr) -> bool) -> bool {
    protect_directory(dir, Writer::User, &mut || {
        for entry in fs::read_dir(dir).into_iter().flatten().map_while(Result::ok) {
            let path = match original(&entry.path()) {
                Some(path) if path.is_symlink() || is_missing(&path) => path,
                None if entry.metadata().is_ok_and(|file| file.len() <= MAX_USER_FILE) => entry.path(),
                _ => continue,
            };

            if path.file_name().is_some_and(is_protected) {
                protect(&path, Removal::IsEdit, |_| true);
            }
        }

        // A file that was disabled by a rename must not return from `lost+found` under its old name.
        crate::lost_found::label_entries(dir);
    })
}

/// Records that the agent has stopped changing a directory.
pub fn seal(dir: &Path) {
    mark_as(dir, SEALED);
}

/// Returns whether a file was found to be lost, and has not been restored since.
pub(super) fn is_lost(path: &Path) -> bool {
    getxattr(&*spare_path(path), LOST, &mut [0_u8; 1][..]).is_ok()
}

/// Records that a file exists, so that its next absence may be a removal.
pub(super) fn clear_loss(path: &Path) {
    if is_lost(path) {
        let _ = lremovexattr(&*spare_path(path), LOST);
    }
}

/// Records the present state of a directory, unless the absence of one of its files is unexplained.
pub(super) fn mark(dir: &Path) {
    mark_as(dir, boot());
}

fn mark_as(dir: &Path, boot: [u8; 8]) {
    let Ok(metadata) = fs::metadata(dir) else { return };
    let current = [modified(&metadata).to_le_bytes(), boot];

    if read_mark(dir) != Some(current) && orphans(dir).is_ok_and(|orphans| orphans.iter().all(|path| is_lost(path))) {
        write_mark(dir, current);
    }
}

pub(super) fn read_mark(dir: &Path) -> Option<Mark> {
    let mut mark = Mark::default();
    getxattr(dir, MARK, mark.as_flattened_mut()).is_ok().then_some(mark)
}

fn write_mark(dir: &Path, mark: Mark) {
    // Without a current mark, a missing file counts as removed by a user.
    if let Ok(dir) = File::open(dir)
        && fsetxattr(&dir, MARK, mark.as_flattened(), XattrFlags::empty()).is_ok()
    {
        let _ = dir.sync_all();
    }
}

fn were_lost(dir: &Path, writer: Writer, orphans: &[PathBuf]) -> bool {
    // A whole second is too coarse, or has been set by an archiver.
    let has_time = |dir: Metadata, time: [u8; 8]| dir.mtime_nsec() != 0 && modified(&dir).to_le_bytes() == time;

    match read_mark(dir) {
        Some([time, _]) if fs::metadata(dir).is_ok_and(|dir| has_time(dir, time)) => true,
        Some([_, SEALED]) => false,
        Some([_, marked]) => writer == Writer::Agent && marked != boot() && has_newer_entry(dir),
        // The directory was lost too, and its spares have come back from `lost+found`.
        None => orphans.iter().any(|path| getxattr(&*spare_path(path), LABEL, &mut [0_u8; 1024][..]).is_ok()),
    }
}

fn has_newer_entry(dir: &Path) -> bool {
    let Ok(changed) = fs::metadata(dir).map(|dir| modified(&dir)) else { return false };
    let mut entries = fs::read_dir(dir).into_iter().flatten().map_while(Result::ok);
    entries.any(|entry| entry.metadata().is_ok_and(|entry| modified(&entry) >= changed))
}

/// Returns the missing files of a directory that have a spare.
pub fn orphans(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut orphans = Vec::new();
    for entry in fs::read_dir(dir)? {
        orphans.extend(original(&entry?.path()).filter(|path| is_missing(path)));
    }
    Ok(orphans)
}

/// Returns the file that a path is the spare of.
fn original(spare: &Path) -> Option<PathBuf> {
    Some(spare.with_file_name(spare.file_name()?.to_str()?.strip_prefix('.')?.strip_suffix(".spare")?))
}

fn boot() -> [u8; 8] {
    checksum(&fs::read("/proc/sys/kernel/random/boot_id").unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn loss_of_one_file_undoes_no_other_removal() {
        let dir = tempfile::tempdir().expect("a directory");
        let files = ["lost", "revoked"].map(|name| dir.path().join(name));
        let remove = |path: &PathBuf| {
            fs::remove_file(path).and_then(|()| File::open(&dir)?.set_modified(UNIX_EPOCH)).expect("removed");
        };
        let existing = || {
            assert!(protect_user_files(dir.path(), |_| true));
            files.each_ref().map(|path| path.exists())
        };
        files.iter().for_each(|path| fs::write(path, "key").expect("written"));
        assert_eq!(existing(), [true, true]);

        // A file system without extended attributes records no loss.
        let is_recorded = lsetxattr(&*spare_path(&files[0]), LOST, b"", XattrFlags::empty()).is_ok();
        files.iter().for_each(remove);
        assert_eq!(existing(), [is_recorded, false]);

        files.iter().filter(|path| path.exists()).for_each(remove);
        assert_eq!(existing(), [false, false]);
    }
}
