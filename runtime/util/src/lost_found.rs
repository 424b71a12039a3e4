//! Returns files from `lost+found` to their places.
//!
//! When ext4 loses a directory, `e2fsck` keeps its entries, but not their names. A file therefore carries its own path in
//! an extended attribute, its *label*. The label disappears with the file, so nothing that was deleted can return.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{XattrFlags, lgetxattr, lsetxattr};

use crate::replace::parent_dir;

/// The attribute holds the inode's number, which invalidates the label of a copy, and the path from the mount point.
const ATTRIBUTE: &str = "user.husk";
const LOST_FOUND: &str = "lost+found";
/// Maximum size of a label in bytes.
const MAX_LABEL: usize = 1024;
/// Maximum number of entries that a search examines. `lost+found` may hold large trees of other programs.
const MAX_ENTRIES: usize = 50_000;

/// Durably labels a file or a directory. Writes nothing if the label is current.
pub fn label(path: &Path) {
    if !path.is_symlink()
        && let Some((top, relative)) = locate(path)
        && write_label(&top, &relative)
    {
        sync(path);
    }
}

/// Like [`label`], for a directory and its direct entries.
pub fn label_entries(dir: &Path) {
    let Some((top, relative)) = locate(dir) else { return };

    let mut changed = write_label(&top, &relative).then(|| dir.to_owned());
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if write_label(&top, &relative.join(entry.file_name())) {
            changed = Some(entry.path());
        }
    }

    // ext4 commits changes of metadata in order.
    if let Some(last) = changed {
        sync(&last);
    }
}

/// Moves everything that was labelled as `dir`, or as a path below it, back from `lost+found`. Only an empty file is
/// replaced. `dir` need not exist.
pub fn reclaim(dir: &Path) {
    if let Some((top, below)) = locate(dir) {
        reclaim_from(&top.join(LOST_FOUND), &top, &below);
    }
}

/// Like [`reclaim`] for the path `below` in `top`, which is the directory that was mounted when the labels were written.
pub fn reclaim_from(lost_found: &Path, top: &Path, below: &Path) {
    let orphans = find(lost_found, below);
    for Orphan { path, label, modified } in &orphans {
        // A directory that was renamed to make room for a new one has kept its label.
        let target = top.join(label);
        let has_successor = orphans.iter().any(|other| other.modified > *modified && other.label == *label)
            || fs::symlink_metadata(&target).is_ok_and(|it| it.is_dir() && read_label(&target, &it).is_some());
        if has_successor {
            retire(path);
            continue;
        }

        match create_parents(top, label, below).and_then(|()| move_back(path, &target)) {
            Ok(()) => crate::repairs::report_repair(&target),
            Err(error) => tracing::warn!("cannot move {} to {}: {error}", path.display(), target.display()),
        }
    }
}

/// Returns the label of a file or a directory. Anyone who can write to the disk can forge it.
pub fn label_of(path: &Path) -> Option<PathBuf> {
    read_label(path, &fs::symlink_metadata(path).ok()?)
}

/// Returns whether `dir` may have been in use, and `lost+found` holds directories that this user cannot examine.
pub fn is_out_of_reach(dir: &Path) -> bool {
    let Some((top, relative)) = locate(dir) else { return false };
    let lost_found = top.join(LOST_FOUND);

    // systemd replaces a service's lost directory with one that has no label.
    let may_be_used = std::env::var_os("STATE_DIRECTORY").is_some_and(|own| dir.starts_with(own))
        || fs::metadata(dir).is_ok_and(|metadata| read_label(&top.join(relative), &metadata).is_some());
    may_be_used
        && fs::metadata(&lost_found).is_ok_and(|metadata| metadata.nlink() > 2)
        && fs::read_dir(&lost_found).is_err()
}

/// A labelled entry of `lost+found`.
struct Orphan {
    path: PathBuf,
    label: PathBuf,
    /// The modification time in seconds and nanoseconds.
    modified: (i64, i64),
}

fn find(lost_found: &Path, below: &Path) -> Vec<Orphan> {
    let mut orphans = Vec::new();
    let mut queue = entries(lost_found);
    for index in 0..MAX_ENTRIES {
        let Some(path) = queue.get_mut(index).map(std::mem::take) else { break };
        let Ok(metadata) = fs::symlink_metadata(&path) else { continue };

        // The names inside a lost directory are intact. If they contradict the label, the file was moved on purpose.
        let mut names = path.strip_prefix(lost_found).unwrap_or(&path).components();
        names.next();
        match read_label(&path, &metadata) {
            Some(label) if label.starts_with(LOST_FOUND) || !label.ends_with(names.as_path()) => {}
            Some(label) if label.starts_with(below) => {
                orphans.push(Orphan { path, label, modified: (metadata.mtime(), metadata.mtime_nsec()) });
            }
            _ if metadata.is_dir() && queue.len() < MAX_ENTRIES => queue.append(&mut entries(&path)),
            _ => {}
        }
    }
    orphans
}

/// Splits a path on ext4 into its mount point and the rest. The last components need not exist.
fn locate(path: &Path) -> Option<(PathBuf, PathBuf)> {
    let path = std::path::absolute(path).ok()?;
    let existing = path.ancestors().find(|ancestor| ancestor.exists()).filter(|existing| is_on_ext4(existing))?;
    let real = existing.canonicalize().ok()?;

    let device = |path: &Path| fs::metadata(path).ok().map(|metadata| metadata.dev());
    let own = device(&real);
    let top = real.ancestors().take_while(|ancestor| device(ancestor) == own).last()?;

    let mut relative = real.strip_prefix(top).ok()?.to_owned();
    relative.extend(path.strip_prefix(existing).ok()?);
    Some((top.to_owned(), relative))
}

/// Returns whether it has changed the label.
fn write_label(top: &Path, relative: &Path) -> bool {
    let path = top.join(relative);
    let Ok(metadata) = fs::symlink_metadata(&path) else { return false };

    // A file with several names keeps its first label.
    let is_linked = metadata.is_file() && metadata.nlink() > 1;
    let is_current = read_label(&path, &metadata).is_some_and(|label| label == relative || is_linked);
    if is_current || !is_trusted(&metadata, relative) || relative.starts_with(LOST_FOUND) {
        return false;
    }
    set_label(&path, &metadata, relative)
}

/// Keeps a superseded file from returning when its successor is deleted.
fn retire(path: &Path) {
    if let Ok(metadata) = fs::symlink_metadata(path) {
        set_label(path, &metadata, Path::new(LOST_FOUND));
    }
}

fn set_label(path: &Path, metadata: &Metadata, label: &Path) -> bool {
    let value = [&metadata.ino().to_le_bytes()[..4], label.as_os_str().as_bytes()].concat();
    lsetxattr(path, ATTRIBUTE, &value, XattrFlags::empty()).is_ok()
}

fn read_label(path: &Path, metadata: &Metadata) -> Option<PathBuf> {
    let mut value = [0_u8; MAX_LABEL];
    let length = lgetxattr(path, ATTRIBUTE, &mut value[..]).ok()?;
    let label = Path::new(OsStr::from_bytes(value[..length].strip_prefix(&metadata.ino().to_le_bytes()[..4])?));

    let stays_inside = label.components().all(|component| matches!(component, Component::Normal(_)));
    (stays_inside && is_trusted(metadata, label)).then(|| label.to_owned())
}

/// Other users can give their files any label. A claim's directory may belong to one, but has a name that they cannot
/// guess.
fn is_trusted(metadata: &Metadata, label: &Path) -> bool {
    let is_claim = label.file_name().is_some_and(|name| name.as_bytes().starts_with(b"pvc-"))
        && parent_dir(label).ends_with("volumes");
    metadata.uid() == rustix::process::geteuid().as_raw() || (is_claim && metadata.is_dir())
}

fn create_parents(top: &Path, label: &Path, private: &Path) -> io::Result<()> {
    let mut relative = PathBuf::new();
    for name in label.parent().into_iter().flatten() {
        relative.push(name);
        let dir = top.join(&relative);
        if !is_directory(&dir) {
            // The parent keeps its time, as in `move_back`.
            let parent = File::open(parent_dir(&dir))?;
            let modified = parent.metadata()?.modified()?;
            DirBuilder::new().mode(if relative.starts_with(private) { 0o700 } else { 0o755 }).create(dir)?;
            let _ = parent.set_modified(modified);
        }
    }
    Ok(())
}

fn move_back(found: &Path, target: &Path) -> io::Result<()> {
    let is_vacant = match fs::symlink_metadata(target) {
        Ok(existing) => existing.is_file() && existing.len() == 0,
        Err(error) if error.kind() == io::ErrorKind::NotFound => true,
        Err(error) => return Err(error),
    };
    if is_vacant {
        // A changed time would make the files that are still missing count as removed by a user.
        let parent = File::open(parent_dir(target))?;
        let modified = parent.metadata()?.modified()?;
        fs::rename(found, target)?;
        let _ = parent.set_modified(modified);
        return parent.sync_all();
    }

    if is_directory(found) && is_directory(target) {
        for entry in fs::read_dir(found)? {
            let entry = entry?;
            move_back(&entry.path(), &target.join(entry.file_name()))?;
        }
        let _ = fs::remove_dir(found);
    }

    retire(found);
    Ok(())
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

fn is_directory(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|metadata| metadata.is_dir())
}

/// After a failure, ext4 still commits the label within seconds.
fn sync(path: &Path) {
    let _ = File::open(path).and_then(|file| file.sync_all());
}

pub(crate) fn is_on_ext4(path: &Path) -> bool {
    rustix::fs::statfs(path).is_ok_and(|disk| disk.f_type == 0xEF53)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_directory_and_claim_of_another_user_return() {
        let dir = tempfile::tempdir().expect("a directory");
        let top = dir.path();
        let lost_found = top.join(LOST_FOUND);
        fs::create_dir(&lost_found).expect("a directory");

        let mut has_labels = true;
        for (name, file) in [("husk", "old"), ("husk/volumes/pvc-1", "data"), ("husk", "new")] {
            fs::create_dir_all(top.join(name)).expect("a directory");
            fs::write(top.join(name).join(file), file).expect("written");
            has_labels &= write_label(top, Path::new(name)) && write_label(top, &Path::new(name).join(file));
            fs::rename(top.join(name), lost_found.join(file)).expect("moved");
        }
        File::open(lost_found.join("old")).and_then(|old| old.set_modified(std::time::UNIX_EPOCH)).expect("dated");
        // Only root can do this.
        let _ = std::os::unix::fs::chown(lost_found.join("data"), Some(1883), None);

        for _ in 0..2 {
            reclaim_from(&lost_found, top, Path::new("husk"));
            let exist = ["old", "new", "volumes/pvc-1/data"].map(|name| top.join("husk").join(name).exists());
            assert_eq!(exist, [false, has_labels, has_labels]);
        }
    }

    #[test]
    fn only_lost_files_return() {
        let dir = tempfile::tempdir().expect("a directory");
        let top = dir.path();
        let lost_found = top.join(LOST_FOUND);
        for name in [LOST_FOUND, "lib/husk", "lib/other"] {
            fs::create_dir_all(top.join(name)).expect("a directory");
        }

        let mut has_labels = write_label(top, Path::new("lib/husk"));
        for name in ["lib/husk/key", "lib/husk/state", "lib/husk/tokens", "lib/other/key"] {
            fs::write(top.join(name), name).expect("written");
            has_labels &= write_label(top, Path::new(name));
        }

        fs::rename(top.join("lib/husk/key"), lost_found.join("#13")).expect("moved");
        fs::rename(top.join("lib"), lost_found.join("#12")).expect("moved");
        fs::create_dir_all(top.join("lib/husk")).expect("a directory");
        fs::write(top.join("lib/husk/tokens"), "newer").expect("written");

        reclaim_from(&lost_found, top, Path::new("lib/husk"));
        for name in ["lib/husk/key", "lib/husk/state"] {
            // Some file systems have no extended attributes.
            assert_eq!(fs::read_to_string(top.join(name)).ok().as_deref(), has_labels.then_some(name));
        }
        assert_eq!(fs::read_to_string(top.join("lib/husk/tokens")).expect("a file"), "newer");

        fs::remove_dir_all(top.join("lib")).expect("removed");
        reclaim_from(&lost_found, top, Path::new("lib/husk"));
        assert!(!top.join("lib").exists());
    }
}
