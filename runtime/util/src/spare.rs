//! Spare copies of the small text files whose loss would strand a node.
//!
//! The spare of `NAME` is `.NAME.spare` in the same directory: the content, followed by the file's modification time, a
//! checksum and [`MAGIC`]. The file itself keeps its format, and users and earlier versions change it without knowing the
//! spare. A difference therefore counts as an edit unless it looks like damage.

use std::fs::{self, File};
use std::hash::Hasher as _;
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

/// The last bytes of a spare. The digit is the version of the format.
const MAGIC: &[u8] = b"huskspr1";
/// Maximum size of a protected file in bytes.
const MAX_FILE: u64 = 64 << 20;
/// Maximum number of repairs that wait to be reported.
const MAX_REPAIRS: usize = 64;
/// Minimum number of consecutive letters and digits that are taken for a key or a digest.
const KEY_LENGTH: usize = 8;

/// The files that this process has repaired and not yet reported.
static REPAIRS: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

/// The meaning of a file's absence, or of the absence of its last lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// The file is restored.
    IsDamage,
    /// A user may have revoked something, which must not be undone.
    IsIntended,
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
    // After a crash there must be no outdated spare, which could bring back a revoked token.
    erase(path);
    let result = change();
    if let Ok(Some(current)) = read(path) {
        save(path, &current);
    }
    result
}

/// Like [`update`], but for a file that may belong to no agent: it gets a spare only if it has one.
pub fn update_existing<T>(path: &Path, change: impl FnOnce() -> T) -> T {
    if !spare_path(path).exists() {
        return change();
    }
    repair(path, Removal::IsIntended, |_| true);
    update(path, change)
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
        match read(path) {
            Ok(Some(current)) if text(&current.bytes).is_some_and(is_valid) => save(path, &current),
            // The target of a symlink is kept elsewhere on purpose.
            Ok(None) => erase(path),
            _ => {}
        }
    }
}

/// Logs that a file was repaired, and keeps its path for [`take_repairs`].
pub fn report_repair(path: &Path) {
    tracing::warn!("{}: the file was damaged or missing, and has been repaired", path.display());
    let mut repairs = REPAIRS.lock().unwrap_or_else(PoisonError::into_inner);
    if repairs.len() < MAX_REPAIRS {
        repairs.push(path.to_owned());
    }
}

/// Returns the files that this process has repaired since the last call.
pub fn take_repairs() -> Vec<PathBuf> {
    std::mem::take(&mut REPAIRS.lock().unwrap_or_else(PoisonError::into_inner))
}

/// Returns `false` if the file may still be damaged.
fn repair_locked(path: &Path, removal: Removal, is_valid: fn(&str) -> bool) -> bool {
    let current = read(path);
    // A crash may have interrupted `restore` after its rename.
    let renamed = || decode(&current.as_ref().ok()?.as_ref()?.bytes);
    let Some(spare) = read_spare(path).or_else(renamed) else { return true };

    let is_damaged = match &current {
        Ok(Some(current)) => looks_damaged(current, &spare, removal, is_valid),
        Ok(None) => removal == Removal::IsDamage && fs::symlink_metadata(path).is_err(),
        Err(error) if matches!(error.raw_os_error(), Some(libc::EIO | libc::EBADMSG)) => true,
        Err(_) => return false,
    };
    if !is_damaged {
        return true;
    }

    let restored = restore(path, &spare.bytes).inspect(|()| report_repair(path));
    restored
        .inspect_err(|error| tracing::warn!("{}: cannot repair it: {error}; check the disk", path.display()))
        .is_ok()
}

fn looks_damaged(current: &Version, spare: &Version, removal: Removal, is_valid: fn(&str) -> bool) -> bool {
    let (new, old) = (&current.bytes, &spare.bytes);
    if new == old {
        return false;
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

fn restore(path: &Path, bytes: &[u8]) -> io::Result<()> {
    overwrite(path, bytes).or_else(|_| {
        // The file has lost its blocks on a full disk, or they are unwritable.
        fs::rename(spare_path(path), path)?;
        overwrite(path, bytes)
    })
}

/// Writes the spare unless it is current. On failure there is none until the next attempt.
fn save(path: &Path, current: &Version) {
    if read_spare(path).as_ref() != Some(current) {
        let checked = [&current.bytes[..], &current.modified.to_le_bytes()].concat();
        if overwrite(&spare_path(path), &[&checked[..], &checksum(&checked), MAGIC].concat()).is_err() {
            erase(path);
        }
    }
}

/// Overwrites and removes the spare, which may hold a key.
fn erase(path: &Path) {
    let spare = spare_path(path);
    if let Ok(Some(old)) = read(&spare) {
        let _ = overwrite(&spare, &vec![0; old.bytes.len()]);
    }
    let _ = fs::remove_file(spare);
}

fn read_spare(path: &Path) -> Option<Version> {
    decode(&read(&spare_path(path)).ok()??.bytes)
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
fn read(path: &Path) -> io::Result<Option<Version>> {
    match fs::symlink_metadata(path) {
        Ok(file) if file.is_file() && file.len() <= MAX_FILE => {
            let modified = file.mtime().wrapping_mul(1_000_000_000).wrapping_add(file.mtime_nsec());
            Ok(Some(Version { bytes: fs::read(path)?, modified }))
        }
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(None),
    }
}

/// Writes a file in place, so that it keeps its blocks.
fn overwrite(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
    let file = File::options().write(true).create(true).truncate(false).mode(0o600).custom_flags(flags).open(path)?;
    file.write_all_at(bytes, 0)?;
    file.set_len(bytes.len() as u64)?;
    file.sync_all()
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
    use std::time::UNIX_EPOCH;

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
        assert_eq!(read_spare(&path).map(|spare| spare.bytes), content);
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
}
