//! Mounts that are created on first use: small files such as `/etc/hosts`, and the directory with a pod's token.

use std::fmt;
use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustix::fs::{MemfdFlags, memfd_create};

use crate::limits::owner::as_agent;

const MODE: u32 = 0o644;

/// The host path in the mount of a read-only directory that is created on first use. No such path exists.
pub const DEFERRED_DIR: &str = "/proc/self/deferred";

/// A directory on a tmpfs that is created on demand. Guests cannot add data to it.
pub trait MemoryDir: fmt::Debug + Send + Sync {
    /// Creates the directory unless it exists, and returns its path.
    fn create(&self) -> io::Result<PathBuf>;
}

/// A file that has no descriptor until it is read, and is not at its path until it is changed. The containers of a pod
/// share it.
#[derive(Debug)]
pub struct DeferredFile {
    path: PathBuf,
    content: Box<str>,
    copies: Mutex<Copies>,
}

#[derive(Debug, Default)]
struct Copies {
    in_memory: Option<Arc<File>>,
    stored: Option<Arc<File>>,
}

impl DeferredFile {
    /// Creates a file with its initial content. Whatever is at `path` is ignored, and replaced at the first change.
    pub fn new(path: PathBuf, content: String) -> Arc<Self> {
        Arc::new(Self { path, content: content.into(), copies: Mutex::default() })
    }

    /// Returns the path on the host by which a mount refers to the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the current copy of the file.
    pub(super) fn open(&self) -> io::Result<Arc<File>> {
        let mut copies = self.copies();
        if let Some(file) = copies.stored.as_ref().or(copies.in_memory.as_ref()) {
            return Ok(file.clone());
        }

        let file = as_agent(|| self.fill(memfd_create("file", MemfdFlags::CLOEXEC)?.into()))?;
        Ok(copies.in_memory.insert(file).clone())
    }

    /// Returns whether `file` is the copy that must not be changed.
    pub(super) fn is_in_memory(&self, file: &Arc<File>) -> bool {
        self.copies().in_memory.as_ref().is_some_and(|own| Arc::ptr_eq(own, file))
    }

    /// Stores the file at its path, unless that has been done.
    pub(super) fn store(&self) -> io::Result<()> {
        let mut copies = self.copies();
        if copies.stored.is_some() {
            return Ok(());
        }

        copies.stored = Some(as_agent(|| {
            self.path.parent().map_or(Ok(()), fs::create_dir_all)?;
            // Before a restart of the agent, a container may have left a read-only file. If it stays, the next step fails.
            let _ = fs::remove_file(&self.path);
            self.fill(File::create_new(&self.path)?)
        })?);
        Ok(())
    }

    fn fill(&self, mut file: File) -> io::Result<Arc<File>> {
        file.write_all(self.content.as_bytes())?;
        file.set_permissions(Permissions::from_mode(MODE))?;
        Ok(Arc::new(file))
    }

    fn copies(&self) -> MutexGuard<'_, Copies> {
        self.copies.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::super::entry::proc_path;
    use super::*;

    #[test]
    fn leftover_is_ignored_and_replaced_at_the_first_change() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = DeferredFile::new(dir.path().join("hosts"), "new".into());
        fs::write(file.path(), "left over").expect("written");
        fs::set_permissions(file.path(), Permissions::from_mode(0o444)).expect("changed");

        let before = file.open().expect("opened");
        assert_eq!(fs::read_to_string(proc_path(&before)).expect("readable"), "new");
        assert_eq!(fs::read_to_string(file.path()).expect("readable"), "left over");

        file.store().expect("stored");
        assert!(file.is_in_memory(&before) && !file.is_in_memory(&file.open().expect("opened")));
        assert_eq!(fs::read_to_string(file.path()).expect("readable"), "new");
        assert_eq!(fs::metadata(file.path()).expect("a file").permissions().mode() & 0o777, MODE);
    }
}
