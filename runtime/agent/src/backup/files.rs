//! Creates, moves and removes the files of a restore.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use husk_util::{parent_dir, remove_tree};

use super::KEPT_DIR;

/// Maximum depth to which directories are made writable. It exceeds that of any backup.
const MAX_DEPTH: usize = 160;

pub(super) fn create_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Creates or truncates a private file, and creates its parents.
pub(super) fn create(path: &Path) -> io::Result<File> {
    create_dir(parent_dir(path))?;
    File::options().write(true).create(true).truncate(true).mode(0o600).open(path)
}

/// Writes all changes to the file system of a directory to the disk.
pub(super) fn sync(dir: &Path) -> io::Result<()> {
    Ok(rustix::fs::syncfs(File::open(dir)?)?)
}

/// Moves a staged file or directory to `target`, if it exists. The previous one moves into the directory `aside`.
pub(super) fn replace(staged: &Path, target: &Path, aside: &Path) -> io::Result<()> {
    if !staged.try_exists()? {
        return Ok(());
    }

    create_dir(parent_dir(target))?;
    let previous = match target.symlink_metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        // An empty directory is not worth keeping.
        Ok(_) if fs::remove_dir(target).is_ok() => None,
        _ => Some(set_aside(target, aside)?),
    };

    let moved = rename(staged, target);
    if let Some(previous) = previous.filter(|_| moved.is_err()) {
        let _ = rename(&previous, target);
    }
    moved
}

/// Removes a directory of an earlier restore. If that fails, it is moved, so that it does not block the next one.
pub(super) fn discard(data_dir: &Path, name: &str) {
    let dir = data_dir.join(name);
    if dir.exists() && remove_tree(&dir).is_err() {
        make_writable(&dir, MAX_DEPTH);
        if let Err(error) = remove_tree(&dir) {
            let left = set_aside(&dir, &data_dir.join(KEPT_DIR)).unwrap_or(dir);
            tracing::warn!(%error, "cannot remove {}", left.display());
        }
    }
}

fn set_aside(path: &Path, aside: &Path) -> io::Result<PathBuf> {
    let target = aside.join(format!("{}.{}", path.file_name().unwrap_or_default().display(), uuid::Uuid::new_v4()));
    create_dir(aside)?;
    rename(path, &target).map(|()| target)
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    match fs::rename(from, to) {
        // An unprivileged agent can move only the directories that it may write to.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            let permissions = from.symlink_metadata().ok().filter(|found| found.is_dir()).ok_or(error)?.permissions();
            fs::set_permissions(from, Permissions::from_mode(permissions.mode() | 0o700))?;

            let moved = fs::rename(from, to);
            fs::set_permissions(if moved.is_ok() { to } else { from }, permissions).and(moved)
        }
        moved => moved,
    }
}

fn make_writable(dir: &Path, depth: usize) {
    if depth > 0 && dir.symlink_metadata().is_ok_and(|found| found.is_dir()) {
        let _ = fs::set_permissions(dir, Permissions::from_mode(0o700));
        let Ok(entries) = fs::read_dir(dir) else { return };
        entries.map_while(Result::ok).for_each(|entry| make_writable(&entry.path(), depth - 1));
    }
}
