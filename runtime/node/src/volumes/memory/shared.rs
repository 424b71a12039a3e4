//! A private directory in `/dev/shm`, for the Secret volumes of an agent that has no runtime directory in memory.
//!
//! All users can write to `/dev/shm`, so the directory has a new random name in each process, and the sticky bit keeps
//! others from replacing it. Its files can always be written again. A directory that no process has locked is therefore
//! left over from a killed one, and is removed.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use husk_util::remove_tree_in;
use rustix::fs::{CWD, Dir, Mode};
use uuid::Uuid;

use super::{AgentDir, DIR_FLAGS, is_in_memory, open, open_private_dir};

/// Prefix of the names of the directories.
pub(super) const PREFIX: &str = "husk-secrets-";
/// Maximum number of attempts to create a directory. Another process may remove it before it is locked.
const MAX_ATTEMPTS: usize = 3;

/// A directory that is created on first use, and removed when the value is dropped.
#[derive(Debug)]
pub(super) struct SharedDir {
    parent: PathBuf,
    own: Mutex<Option<AgentDir>>,
}

impl SharedDir {
    pub(super) fn new(parent: impl Into<PathBuf>) -> Self {
        Self { parent: parent.into(), own: Mutex::default() }
    }

    /// Creates and returns the directory for a pod's volumes.
    pub(super) fn create(&self, pod: &str) -> io::Result<PathBuf> {
        let mut guard = self.own();
        // logind removes a user's files from `/dev/shm` when their last session ends.
        let own = match guard.take().filter(|own| is_linked(&own.dir)) {
            Some(own) => own,
            None => create_locked(&self.parent)
                .map_err(|error| io::Error::other(format!("{}: {error}", self.parent.display())))?,
        };
        let own = guard.insert(own);
        open_private_dir(&own.dir, pod)?;
        Ok(own.path.join(pod))
    }

    /// Removes a pod's directory.
    pub(super) fn remove(&self, pod: &OsStr) {
        if let Some(own) = &*self.own() {
            own.remove(pod);
        }
    }

    fn own(&self) -> MutexGuard<'_, Option<AgentDir>> {
        self.own.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for SharedDir {
    fn drop(&mut self) {
        if let Some(own) = self.own().take().filter(|own| is_linked(&own.dir)) {
            // After a failure, the next process removes the directory.
            let _ = husk_util::remove_tree(&own.path);
        }
    }
}

fn create_locked(path: &Path) -> io::Result<AgentDir> {
    let parent = File::from(rustix::fs::openat(CWD, path, DIR_FLAGS, Mode::empty())?);
    let metadata = parent.metadata()?;
    let mode = Mode::from_raw_mode(metadata.mode());
    let has_trusted_owner = [0, rustix::process::geteuid().as_raw()].contains(&metadata.uid());
    if !has_trusted_owner || (mode.intersects(Mode::WGRP | Mode::WOTH) && !mode.contains(Mode::SVTX)) {
        return Err(io::Error::other("other users can rename its entries"));
    }
    if !is_in_memory(&parent)? {
        return Err(io::Error::other("not a file system in memory"));
    }
    remove_unlocked(&parent);
    for _ in 0..MAX_ATTEMPTS {
        let name = format!("{PREFIX}{}", Uuid::new_v4());
        match open_private_dir(&parent, &name).map(File::from) {
            Ok(dir) if dir.try_lock().is_ok() && is_linked(&dir) => return Ok(AgentDir { path: path.join(name), dir }),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Err(io::Error::other("cannot lock a new directory"))
}

/// Removes the current user's directories that no process has locked.
fn remove_unlocked(parent: &File) {
    for entry in Dir::read_from(parent).into_iter().flatten().flatten() {
        if let Ok(name) = entry.file_name().to_str()
            && name.starts_with(PREFIX)
            && let Ok(dir) = open(parent, name, Mode::RWXG | Mode::RWXO).map(File::from)
            && dir.try_lock().is_ok()
        {
            let _ = remove_tree_in(parent, Path::new(name));
        }
    }
}

fn is_linked(dir: &File) -> bool {
    dir.metadata().is_ok_and(|metadata| metadata.nlink() > 0)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, DirBuilder, Permissions};
    use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _, symlink};

    use super::super::tests::places;
    use super::*;

    #[test]
    fn removes_only_unlocked_directories() {
        let Some((place, outside)) = places() else { return };
        let (stale, link) = (place.path().join("husk-secrets-1"), place.path().join("husk-secrets-2"));
        DirBuilder::new().mode(0o700).create(&stale).expect("created");
        fs::write(outside.path().join("kept"), "k").expect("written");
        symlink(outside.path(), &link).expect("linked");
        let (first, second) = (SharedDir::new(place.path()), SharedDir::new(place.path()));
        let [used, removed] = ["u-1", "u-2"].map(|pod| first.create(pod).expect("created"));
        assert_ne!(second.create("u-1").expect("created"), used);
        first.remove(OsStr::new("u-2"));
        assert!(used.exists() && !removed.exists() && !stale.exists() && link.join("kept").exists());
        drop(first);
        assert!(!used.exists());
    }

    #[test]
    fn public_parent_needs_the_sticky_bit() {
        let Some((place, _)) = places() else { return };
        let shared = SharedDir::new(place.path());
        fs::set_permissions(place.path(), Permissions::from_mode(0o777)).expect("set");
        assert!(shared.create("u-1").expect_err("rejected").to_string().contains("other users"));
        fs::set_permissions(place.path(), Permissions::from_mode(0o1777)).expect("set");
        assert!(shared.create("u-1").expect("created").is_dir());
    }
}
