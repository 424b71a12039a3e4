//! Spare copies of the small text files whose loss would strand a node.
//!
//! The spare of `NAME` is `.NAME.spare` in the same directory: the content, followed by the file's modification time, a
//! checksum and `MAGIC`. The file itself keeps its format, and users and earlier versions change it without knowing the
//! spare. A difference therefore counts as an edit unless it looks like damage.

pub(crate) mod directory;

pub use self::directory::{Writer, orphans, protect_directory, protect_user_files, seal};
pub use crate::repairs::{report_repair, take_repairs};

use std::fs::{self, File, Metadata};
use std::hash::Hasher as _;
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use crate::{Durability, FileMode, Replacement, Shortage, is_disk_fault, lost_found, parent_dir, separate_inode};

/// The last bytes of a spare. The digit is the version of the format.
const MAGIC: &[u8] = b"huskspr1";
/// Maximum size of a protected file in bytes.
const MAX_FILE: u64 = 64 << 20;
/// Maximum size of a file system's block in bytes.
const MAX_BLOCK: u64 = 64 << 10;
/// Minimum number of consecutive letters and digits that are taken for a key or a digest.
const KEY_LENGTH: usize = 8;

/// The meaning of a file's absence, or of the absence of its last lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// The file is restored.
    IsDamage,
    /// A user may have revoked something, which must not be undone.
    IsIntended,
    /// The file is a user's, who may also change it in any other way. Only the effects of a bad block are undone.
    IsEdit,
}

/// The content of a file, and its modification time in nanoseconds.
#[derive(PartialEq)]
struct Version {
    bytes: Vec<u8>,
    modified: i64,
}

/// Runs `change`, which writes or removes a file, and makes the spare match the result.
pub fn update<T>(path: &Path, change: impl FnOnce() -> T) -> T {
    let _lock = lock(path);
    let stamp = || fs::symlink_metadata(path).ok().map(|file| (file.ino(), modified(&file)));
    let before = stamp();

    // After a crash there must be no outdated spare, which could bring back a revoked token. But the spare of an
    // unusable file is the last copy, until the change has succeeded.
    let is_usable = load(path).is_ok_and(|file| file.is_none_or(|file| text(&file.bytes).is_some()));
    if is_usable {
        erase(path);
    }

    let result = change();
    if is_usable || is_missing(path) || stamp().is_some_and(|after| Some(after) != before) {
        match load(path) {
            Ok(Some(current)) => save(path, &current),
            Ok(None) => erase(path),
            Err(_) => {}
        }
    }

    directory::mark(parent_dir(path));
    result
}

/// Like [`update`], but for a file that may belong to no agent: it gets a spare only if it has one.
pub fn update_existing<T>(path: &Path, change: impl FnOnce() -> T) -> T {
    if is_missing(&spare_path(path)) {
        let result = change();
        if directory::read_mark(parent_dir(path)).is_some() {
            directory::mark(parent_dir(path));
        }
        return result;
    }

    repair(path, Removal::IsIntended, |_| true);
    update(path, change)
}

/// Reads a file, or its spare if the file has a bad block. Writes nothing, so it works on a read-only disk.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    fallback(path, crate::limited::read_file_limited(path, MAX_FILE))
}

/// Like [`read`], for a caller that has tried to read the file, with the result `content`.
pub fn fallback(path: &Path, content: io::Result<Vec<u8>>) -> io::Result<Vec<u8>> {
    if !content.as_ref().map_or_else(is_disk_fault, |bytes| text(bytes).is_none()) {
        return content;
    }

    match read_spare(path) {
        // An outdated spare could bring back a revoked token.
        Ok(Some(spare)) if is_current(path, &spare).unwrap_or(true) => Ok(spare.bytes),
        Err(error) if is_disk_fault(&error) => Err(error),
        _ => content,
    }
}

/// Returns whether a file has a spare that may still repair it. Such a file must not be generated again.
pub fn is_held(path: &Path) -> bool {
    read_spare(path).map_or(true, |spare| spare.is_some() && spare != load(path).ok().flatten())
}

/// Restores a file from its spare if it is damaged. Needs no free block or inode. `is_valid` checks the file's format.
pub fn repair(path: &Path, removal: Removal, is_valid: fn(&str) -> bool) {
    let _lock = lock(path);
    repair_locked(path, removal, is_valid);
}

/// Like [`repair`], and then creates, updates or erases the spare so that it matches the file.
pub fn protect(path: &Path, removal: Removal, is_valid: fn(&str) -> bool) {
    let _lock = lock(path);
    if repair_locked(path, removal, is_valid) {
        match load(path) {
            Ok(Some(current)) if text(&current.bytes).is_some_and(is_valid) => save(path, &current),
            // The target of a symlink is kept elsewhere on purpose.
            Ok(None) => erase(path),
            _ => {}
        }
    }
}

/// Returns `false` if the file may still be damaged.
fn repair_locked(path: &Path, removal: Removal, is_valid: fn(&str) -> bool) -> bool {
    let current = load(path);
    let is_lost = is_missing(path) && (removal == Removal::IsDamage || directory::is_lost(path));

    // A crash may have interrupted `restore` after its rename.
    let renamed = || decode(&current.as_ref().ok()?.as_ref()?.bytes);
    let spare = match read_spare(path) {
        Ok(spare) => spare.or_else(renamed),
        // It may be the last copy, so only a valid file replaces it.
        Err(_) => return !is_lost,
    };
    let Some(spare) = spare else { return true };

    let is_damaged = match &current {
        Ok(Some(current)) => looks_damaged(current, &spare, removal, is_valid),
        Ok(None) => is_lost,
        // An unreadable file that is newer than its spare is the last copy of an edit.
        Err(error) if is_disk_fault(error) && is_current(path, &spare).unwrap_or(false) => true,
        Err(_) => return false,
    };
    if !is_damaged {
        return true;
    }

    let restored = restore(path, &spare).inspect(|()| report_repair(path));
    restored
        .inspect_err(|error| tracing::warn!("{}: cannot repair it: {error}; check the disk", path.display()))
        .is_ok()
}

fn looks_damaged(current: &Version, spare: &Version, removal: Removal, is_valid: fn(&str) -> bool) -> bool {
    let (new, old) = (&current.bytes, &spare.bytes);
    if new == old {
        return false;
    }
    if removal == Removal::IsEdit {
        let is_overwritten = current.modified == spare.modified && new.len() == old.len() && text(new).is_none();
        let is_padded = new.strip_prefix(&old[..]).is_some_and(|rest| rest.iter().all(|byte| *byte == 0));
        return is_overwritten || is_padded || new.ends_with(MAGIC);
    }
    if !text(new).is_some_and(is_valid) || new.ends_with(MAGIC) {
        return true;
    }

    let may_be_edited = current.modified != spare.modified;
    if let Some(rest) = old.strip_prefix(&new[..]) {
        let is_whole_lines = new.is_empty() || new.ends_with(b"\n") || rest.starts_with(b"\n");
        return !(may_be_edited && is_whole_lines && (removal == Removal::IsIntended || !new.is_empty()));
    }

    let mut differences = new.iter().zip(old).enumerate().filter(|(_, (new, old))| new != old);
    let (Some((at, (to, from))), None) = (differences.next(), differences.next()) else { return false };
    if new.len() != old.len() || (to ^ from).count_ones() != 1 {
        return false;
    }
    // Two common edits can change a single bit: commenting out a line, and changing a digit of a date or an address.
    let is_word = |byte: &&u8| byte.is_ascii_alphanumeric();
    let word = old[..at].iter().rev().take_while(is_word).count() + old[at..].iter().take_while(is_word).count();
    let is_number = to.is_ascii_digit() && from.is_ascii_digit() && word < KEY_LENGTH;
    let is_comment = *to == b'#' && (at == 0 || old[at - 1] == b'\n');
    !(may_be_edited && (is_number || is_comment))
}

/// Returns the bytes as text, unless they are binary data. Comments in another encoding are no reason to undo an edit.
fn text(bytes: &[u8]) -> Option<&str> {
    let is_binary = bytes.iter().any(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace() || *byte == 0xff);
    (!is_binary).then(|| bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid()))
}

/// Returns whether a file has not been changed since its spare was written.
fn is_current(path: &Path, spare: &Version) -> io::Result<bool> {
    fs::symlink_metadata(path).map(|file| modified(&file) == spare.modified)
}

/// Gives a file the content and the modification time of its spare.
fn restore(path: &Path, spare: &Version) -> io::Result<()> {
    let time = UNIX_EPOCH + Duration::from_nanos(spare.modified.max(0).unsigned_abs());
    let finish = |file: &File, written: io::Result<()>| {
        // A failed attempt must not look like an edit. Only the owner may set the time.
        let _ = file.set_modified(time);
        written.and_then(|()| file.sync_all())
    };
    if open(path, 0).and_then(|file| finish(&file, overwrite(&file, &spare.bytes))).is_ok() {
        return Ok(());
    }

    // The file is missing, or its blocks are unwritable.
    let mode = fs::metadata(path).map_or(FileMode::PRIVATE, |file| FileMode::Exact(file.mode() & 0o777));
    let staged = Replacement::new(path, mode, Durability::New)
        .via(spare_path(path).with_extension("repair"))
        .stage(&mut |mut file| finish(file, file.write_all(&spare.bytes)));

    match staged.and_then(|staged| staged.commit()) {
        Err(error) if Shortage::from_error(&error) == Some(Shortage::DiskFull) => {
            fs::rename(spare_path(path), path)?;
            let file = open(path, 0)?;
            finish(&file, file.set_len(spare.bytes.len() as u64))
        }
        replaced => replaced,
    }
}

/// Writes the spare unless it is current. On failure there is none until the next attempt.
fn save(path: &Path, current: &Version) {
    let spare = spare_path(path);
    if read_spare(path).ok().flatten().as_ref() != Some(current) {
        let checked = [&current.bytes[..], &current.modified.to_le_bytes()].concat();
        // A spare that cannot be opened is unchanged, and may be intact.
        let file = match open(&spare, libc::O_CREAT) {
            Err(error) if is_disk_fault(&error) => return,
            file => file,
        };

        let content = [&checked[..], &checksum(&checked), MAGIC].concat();
        if file.and_then(|file| overwrite(&file, &content).and_then(|()| file.sync_all())).is_err() {
            return erase(path);
        }
    }

    directory::clear_loss(path);
    separate_inode(&spare, path);
    lost_found::label(path);
    lost_found::label(&spare);
}

/// Overwrites and removes the spare, which may hold a key.
fn erase(path: &Path) {
    let spare = spare_path(path);
    let _ = open(&spare, 0).and_then(|file| {
        overwrite(&file, &vec![0; file.metadata()?.len().min(MAX_FILE) as usize])?;
        file.sync_all()
    });
    let _ = fs::remove_file(spare);
}

/// Returns `None` if the spare is missing or damaged.
fn read_spare(path: &Path) -> io::Result<Option<Version>> {
    Ok(load(&spare_path(path))?.and_then(|spare| decode(&spare.bytes)))
}

fn decode(spare: &[u8]) -> Option<Version> {
    let (checked, stored) = spare.strip_suffix(MAGIC)?.split_last_chunk()?;
    let (bytes, modified) = checked.split_last_chunk()?;
    (*stored == checksum(checked)).then(|| Version { bytes: bytes.to_vec(), modified: i64::from_le_bytes(*modified) })
}

fn checksum(bytes: &[u8]) -> [u8; 8] {
    let mut hasher = fnv::FnvHasher::default();
    hasher.write(bytes);
    hasher.finish().to_le_bytes()
}

/// Returns `None` unless the path is a regular file of a supported size.
fn load(path: &Path) -> io::Result<Option<Version>> {
    match fs::symlink_metadata(path) {
        Ok(file) if file.is_file() && file.len() <= MAX_FILE => {
            Ok(Some(Version { bytes: fs::read(path)?, modified: modified(&file) }))
        }
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(None),
    }
}

fn modified(file: &Metadata) -> i64 {
    file.mtime().wrapping_mul(1_000_000_000).wrapping_add(file.mtime_nsec())
}

fn is_missing(path: &Path) -> bool {
    fs::symlink_metadata(path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

fn open(path: &Path, flags: i32) -> io::Result<File> {
    File::options().write(true).mode(0o600).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK | flags).open(path)
}

/// Writes a file in place, so that it keeps its blocks. The kernel would first read a block that is written in part.
fn overwrite(file: &File, bytes: &[u8]) -> io::Result<()> {
    let block = file.metadata()?.blksize().clamp(1, MAX_BLOCK) as usize;
    let mut padded = bytes.to_vec();
    padded.resize(bytes.len().next_multiple_of(block), 0);

    file.write_all_at(&padded, 0)?;
    file.set_len(bytes.len() as u64)
}

/// Locks the file's directory, so that a repair cannot undo a concurrent change.
fn lock(path: &Path) -> Option<File> {
    File::open(path.parent()?).ok().filter(|directory| directory.lock().is_ok())
}

fn spare_path(path: &Path) -> PathBuf {
    path.with_file_name(format!(".{}.spare", path.file_name().unwrap_or_default().display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKENS: &str = "3f2a9c0d11e4b7a8 ada expires=2026-01-01\nc0ffee0123456789 bob\n";

    /// Returns the content of a protected file after it was replaced or removed.
    fn outcome(removal: Removal, replacement: Option<&[u8]>) -> Option<Vec<u8>> {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("tokens");
        update(&path, || fs::write(&path, TOKENS).and_then(|()| File::open(&path)?.set_modified(UNIX_EPOCH)))
            .expect("written");
        replacement.map_or_else(|| fs::remove_file(&path), |bytes| fs::write(&path, bytes)).expect("changed");

        protect(&path, removal, |_| true);
        let content = fs::read(&path).ok();
        assert_eq!(read_spare(&path).expect("readable").map(|spare| spare.bytes), content);
        content
    }

    #[test]
    fn damage_is_repaired() {
        let flipped = TOKENS.replace("9c0d", "9c1d");
        for damaged in [&[0; 4096][..], &[0xff; 60], &TOKENS.as_bytes()[..9], flipped.as_bytes()] {
            assert_eq!(outcome(Removal::IsIntended, Some(damaged)), Some(TOKENS.into()));
        }
        for lost in [None, Some(&[][..])] {
            assert_eq!(outcome(Removal::IsDamage, lost), Some(TOKENS.into()));
        }
    }

    #[test]
    fn edits_are_kept() {
        for (old, new) in [("3f", "#f"), ("\nc", "\n#"), ("2026", "2027"), ("c0ffee0123456789 bob\n", ""), (TOKENS, "")]
        {
            let edited = TOKENS.replace(old, new).into_bytes();
            assert_eq!(outcome(Removal::IsIntended, Some(&edited)), Some(edited));
        }
        assert_eq!(outcome(Removal::IsIntended, Some(b"# Ren\xe9\n")), Some(b"# Ren\xe9\n".into()));
        assert_eq!(outcome(Removal::IsIntended, None), None);
    }

    #[test]
    fn interrupted_rename_is_completed_and_symlink_has_no_spare() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("key");
        update(&path, || fs::write(&path, TOKENS)).expect("written");
        fs::rename(spare_path(&path), &path).expect("renamed");
        protect(&path, Removal::IsDamage, |_| true);
        assert_eq!(fs::read_to_string(&path).expect("a file"), TOKENS);

        fs::remove_file(&path).expect("removed");
        std::os::unix::fs::symlink("elsewhere", &path).expect("linked");
        protect(&path, Removal::IsDamage, |_| true);
        assert!(path.is_symlink() && !spare_path(&path).exists());
    }

    #[test]
    fn spare_outlasts_a_failed_change_of_a_damaged_file() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("key");
        update(&path, || fs::write(&path, TOKENS)).expect("written");
        fs::write(&path, [0; 9]).expect("damaged");

        update(&path, || ());
        repair(&path, Removal::IsDamage, |_| true);
        assert_eq!(fs::read_to_string(&path).expect("a file"), TOKENS);
    }

    #[test]
    fn only_a_current_spare_stands_in_for_an_unreadable_file() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("tokens");
        let after = |errno| fallback(&path, Err(io::Error::from_raw_os_error(errno))).ok();
        update(&path, || fs::write(&path, TOKENS)).expect("written");
        assert_eq!([libc::EIO, libc::ENOENT].map(after), [Some(TOKENS.into()), None]);

        File::open(&path).and_then(|file| file.set_modified(UNIX_EPOCH)).expect("edited");
        assert_eq!(after(libc::EIO), None);
    }

    #[test]
    fn every_edit_of_a_users_file_is_kept() {
        let flipped = TOKENS.replace("9c0d", "9c1d");
        for edited in [&b"\xff\xfea\0"[..], &TOKENS.as_bytes()[..9], flipped.as_bytes()] {
            let old = Version { bytes: TOKENS.into(), modified: 0 };
            assert!(!looks_damaged(&Version { bytes: edited.into(), modified: 1 }, &old, Removal::IsEdit, |_| true));
        }
        assert_eq!(outcome(Removal::IsEdit, None), None);
    }
}
