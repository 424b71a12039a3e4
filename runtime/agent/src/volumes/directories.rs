//! The provisioned directories, each with a file beside it that names its claim. Every change is synced to the disk
//! before it returns.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use husk_util::{lost_found, sync_dir};

/// Suffix of the file that names a directory's claim. The name of a volume cannot contain an underscore.
const OWNER_SUFFIX: &str = "_claim";

/// Returns the names of the directories in `root`, with their owners.
///
/// The owner matters only for recovering a directory without a volume, so any other record may be unreadable.
pub(super) fn scan(root: &Path, has_volume: &dyn Fn(&str) -> bool) -> io::Result<BTreeMap<String, Option<String>>> {
    let mut directories = BTreeMap::new();
    for entry in unless_missing(fs::read_dir(root))?.into_iter().flatten() {
        let Ok(name) = entry?.file_name().into_string() else { continue };
        if !name.ends_with(OWNER_SUFFIX) {
            let record = match unless_missing(fs::read(owner_file(root, &name))) {
                Err(_) if has_volume(&name) => Some(Vec::new()),
                record => record?,
            };
            // A power cut can leave a partial record, which lacks the newline and matches no claim.
            let owner =
                |record: Vec<u8>| String::from_utf8_lossy(&record).strip_suffix('\n').unwrap_or_default().into();
            directories.insert(name, record.map(owner));
        }
    }
    Ok(directories)
}

/// Returns the size of the file system that holds `root` or will hold it, in bytes.
pub(super) fn disk_bytes(root: &Path) -> io::Result<u64> {
    let stats = rustix::fs::statvfs(root.ancestors().find(|dir| dir.exists()).unwrap_or(root))?;
    Ok(stats.f_blocks.saturating_mul(stats.f_frsize))
}

/// Creates a directory that every container's user can write to, unless it exists, and then records its owner.
pub(crate) fn own(root: &Path, name: &str, owner: &str) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(root)?;
    let directory = root.join(name);
    fs::create_dir_all(&directory)?;
    fs::set_permissions(&directory, Permissions::from_mode(0o777))?;
    directory.ancestors().take(3).try_for_each(sync_dir)?;
    let mut record = File::create(owner_file(root, name))?;
    record.write_all(format!("{owner}\n").as_bytes())?;
    record.sync_all()?;

    lost_found::label(&directory);
    lost_found::label(&owner_file(root, name));
    sync_dir(root)
}

/// Removes the record of a directory's owner.
pub(super) fn disown(root: &Path, name: &str) -> io::Result<()> {
    unless_missing(fs::remove_file(owner_file(root, name)))?;
    sync_dir(root)
}

/// Removes a directory with its contents.
pub(super) fn remove(root: &Path, name: &str) -> io::Result<()> {
    let directory = root.join(name);
    if let Err(error) = husk_util::remove_tree(&directory)
        && !matches!(unless_missing(directory.symlink_metadata()), Ok(None))
    {
        return Err(error);
    }
    sync_dir(root)
}

pub(crate) fn owner_file(root: &Path, name: &str) -> PathBuf {
    root.join(format!("{name}{OWNER_SUFFIX}"))
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
