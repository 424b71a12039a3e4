//! A partially downloaded blob. Its file outlives the downloading process, so that the next pull can resume it.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use crate::Digest;
use crate::digest::Hashing;

/// Number of bytes between syncs, and thus the most that a power loss can lose.
const SYNC_EVERY: u64 = 4 << 20;

/// A blob download that this process has locked exclusively.
pub(super) struct Partial {
    path: PathBuf,
    /// The locked file, opened for appending, with the running digest of its contents.
    content: Hashing<File>,
    unsynced: u64,
}

impl Partial {
    /// Opens and locks the partial file of a blob in a directory. Returns `None` while another process holds it.
    pub(super) fn try_open(dir: &Path, blob: Digest, size: u64) -> io::Result<Option<Self>> {
        let path = dir.join(blob.hex());
        let file = OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(&path)?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Ok(None),
            Err(TryLockError::Error(error)) => return Err(error),
        }
        // The previous holder may have moved or removed the file between the open and the lock.
        let is_same_file = fs::symlink_metadata(&path).and_then(|named| {
            Ok((named.dev(), named.ino()) == {
                let opened = file.metadata()?;
                (opened.dev(), opened.ino())
            })
        });
        if !is_same_file.is_ok_and(|is_same_file| is_same_file) {
            return Ok(None);
        }
        let mut existing = Hashing::new(file.try_clone()?.take(size + 1));
        // The registry has the bytes, and a bad sector must not block the pull.
        let is_unreadable = io::copy(&mut existing, &mut io::sink()).is_err();
        let mut partial = Self { path, content: existing.with_inner(file), unsynced: 0 };
        if is_unreadable || partial.len() > size {
            partial.restart()?;
        }
        Ok(Some(partial))
    }

    /// Returns the number of bytes downloaded.
    pub(super) fn len(&self) -> u64 {
        self.content.byte_count()
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Appends downloaded bytes.
    pub(super) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.content.write_all(bytes)?;
        self.unsynced += bytes.len() as u64;
        if self.unsynced >= SYNC_EVERY {
            self.content.inner().sync_data()?;
            self.unsynced = 0;
        }
        Ok(())
    }

    /// Discards the downloaded bytes and starts over.
    pub(super) fn restart(&mut self) -> io::Result<()> {
        let file = self.content.inner().try_clone()?;
        file.set_len(0)?;
        self.content = Hashing::new(file);
        Ok(())
    }

    /// Returns the digest of the bytes downloaded so far.
    pub(super) fn digest(&self) -> Digest {
        self.content.digest()
    }

    /// Syncs the complete blob and moves it to `to`.
    pub(super) fn finish(self, to: &Path) -> io::Result<()> {
        self.content.inner().sync_all()?;
        fs::rename(&self.path, to)
    }

    /// Deletes the partial file.
    pub(super) fn discard(self) -> io::Result<()> {
        fs::remove_file(&self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open_partial(dir: &Path, size: u64) -> Option<Partial> {
        Partial::try_open(dir, Digest::of(b"0123456789"), size).expect("a file")
    }

    #[test]
    fn next_download_resumes_partial_file() {
        let dir = tempfile::tempdir().expect("temp dir");
        let mut first = open_partial(dir.path(), 10).expect("free");
        first.append(b"01234").expect("written");
        assert!(open_partial(dir.path(), 10).is_none(), "the file is locked");
        drop(first);
        let mut second = open_partial(dir.path(), 10).expect("free");
        assert_eq!(second.len(), 5);
        assert_ne!(second.digest(), Digest::of(b"0123456789"));
        second.append(b"56789").expect("written");
        assert_eq!((second.len(), second.digest()), (10, Digest::of(b"0123456789")));
        let to = dir.path().join("whole");
        second.finish(&to).expect("moved");
        assert_eq!(fs::read(to).expect("a file"), b"0123456789");
        assert_eq!(open_partial(dir.path(), 10).expect("free").len(), 0);
    }

    #[test]
    fn oversized_or_wrong_partial_restarts() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = dir.path().join(Digest::of(b"0123456789").hex());
        fs::write(&path, b"0123456789abc").expect("written");
        let mut partial = open_partial(dir.path(), 10).expect("free");
        assert_eq!(partial.len(), 0);
        partial.append(b"xy").expect("written");
        partial.restart().expect("cut");
        partial.append(b"0123456789").expect("written");
        assert_eq!((partial.len(), partial.digest()), (10, Digest::of(b"0123456789")));
        assert_eq!(fs::read(&path).expect("a file"), b"0123456789");
        partial.discard().expect("removed");
        assert!(!path.exists());
    }

    #[test]
    fn unlinked_partial_does_not_block_a_new_one() {
        let dir = tempfile::tempdir().expect("temp dir");
        let first = open_partial(dir.path(), 10).expect("free");
        fs::remove_file(first.path()).expect("removed");
        assert_eq!(open_partial(dir.path(), 10).expect("another one").len(), 0);
    }
}
