//! Copying an entry of the image into the container's own layer.
//!
//! No lock is held while a file is copied. If several instances copy the same file, the first complete copy is used.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use rustix::fs::{AtFlags, FileType, Mode, OFlags, RenameFlags};
use rustix::io::{Errno, Result};

use super::entry::{Entry, to_errno};
use super::walk::View;

/// Name prefix of a copy until it is complete.
const PARTIAL_COPY: &str = ".husk-partial-copy";
/// Number of bytes that are copied between two checks for cancellation.
const CHUNK: u64 = 256 * 1024;

/// A reference that expires when the caller of an operation is dropped.
pub(super) type Caller = Weak<()>;

/// The treatment of a file's content when the file is copied.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    Copy,
    /// The file is about to be truncated.
    Discard,
}

impl View {
    /// Copies an entry of the image into the upper layer unless it is there, and returns the directory that holds it.
    pub(super) fn copy_up(&self, entry: &Entry, content: Content, caller: &Caller) -> Result<Arc<File>> {
        if entry.upper.is_some() {
            return entry.layer().cloned();
        }

        let (from, to, name) = (entry.layer()?, self.create_upper(&entry.parent)?, &entry.name);
        let copied = match entry.lower {
            Some(FileType::Directory) => rustix::fs::mkdirat(&to, name, Mode::from_raw_mode(0o755)),
            Some(FileType::Symlink) => {
                rustix::fs::symlinkat(rustix::fs::readlinkat(from, name, Vec::new())?, &to, name)
            }
            Some(FileType::RegularFile) => {
                static COUNT: AtomicU64 = AtomicU64::new(0);
                let partial = format!("{PARTIAL_COPY}-{}", COUNT.fetch_add(1, Ordering::Relaxed));
                let copied = self.copy_file(entry, &to, &partial, content, caller);
                if copied.is_err() {
                    let _ = rustix::fs::unlinkat(&to, &partial, AtFlags::empty());
                }
                copied
            }
            _ => Err(Errno::PERM),
        };
        match copied {
            // Another instance has copied, replaced or removed the entry, so the upper layer is up to date.
            Ok(()) | Err(Errno::EXIST) => Ok(to),
            Err(error) => Err(error),
        }
    }

    /// Copies a regular file to the name `partial` in `to`, and then gives the copy the file's name.
    fn copy_file(&self, entry: &Entry, to: &File, partial: &str, content: Content, caller: &Caller) -> Result<()> {
        let (name, path) = (&entry.name, entry.path());
        let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let original = File::from(rustix::fs::openat(entry.layer()?, name, flags, Mode::empty())?);
        let flags = flags | OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
        // The container may change every file of its image.
        let mode = original.metadata().map_or(0o644, |metadata| metadata.mode() & 0o777 | 0o600);
        let copy = File::from(rustix::fs::openat(to, partial, flags, Mode::from_raw_mode(mode))?);
        if content == Content::Copy {
            let check = || match () {
                () if caller.strong_count() == 0 => Err(Errno::INTR),
                () if self.namespace.hidden().contains(&path) => Err(Errno::EXIST),
                () => Ok(()),
            };
            copy_content(&original, &copy, check).map_err(to_errno)?;
        }
        let mut hidden = self.namespace.hidden();
        if hidden.contains(&path) {
            return Err(Errno::EXIST);
        }
        match rustix::fs::renameat_with(to, partial, to, name, RenameFlags::NOREPLACE) {
            // Some file systems, such as NFS, lack the flag.
            Err(Errno::INVAL | Errno::NOSYS) => rustix::fs::renameat(to, partial, to, name)?,
            renamed => renamed?,
        }
        hidden.insert(path);
        Ok(())
    }
}

/// Copies the content and the modification time of a file, as long as `check` succeeds.
fn copy_content(original: &File, mut copy: &File, check: impl Fn() -> Result<()>) -> io::Result<()> {
    while io::copy(&mut original.take(CHUNK), &mut copy)? > 0 {
        check()?;
    }
    copy.set_modified(original.metadata()?.modified()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cancelled_copy_stops_after_one_chunk() {
        for (check, length) in [(Err(Errno::INTR), CHUNK), (Ok(()), 3 * CHUNK + 1)] {
            let [original, copy] = [(); 2].map(|()| tempfile::tempfile().expect("a file"));
            original.set_len(3 * CHUNK + 1).expect("extended");
            assert_eq!(copy_content(&original, &copy, || check).is_ok(), check.is_ok());
            assert_eq!(copy.metadata().expect("metadata").len(), length);
        }
    }
}
