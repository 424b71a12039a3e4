//! Image leases. A user of an image holds a shared file lock, which ends with its process. A leased image is never
//! removed.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use husk_util::is_disk_fault;

use crate::digest::Digest;

/// Marks an image as in use. Must be acquired while the store is locked.
#[derive(Debug)]
pub(crate) struct Lease(File);

impl Lease {
    /// Acquires a lease. Returns `None` if a read-only or failing disk cannot create its file.
    pub(crate) fn acquire(dir: &Path, digest: Digest) -> io::Result<Option<Arc<Self>>> {
        let path = dir.join(digest.hex());
        let create = || fs::OpenOptions::new().create(true).append(true).open(&path);
        // A file system check may have removed the directory. The lock itself needs no write access.
        let opened =
            create().or_else(|_| File::open(&path)).or_else(|_| crate::files::make_dir(dir).and_then(|()| create()));
        let file = match opened {
            Ok(file) => file,
            Err(error) if is_disk_fault(&error) => return Ok(None),
            Err(error) => return Err(error),
        };
        file.lock_shared()?;
        let lease = Self(file);
        lease.touch();
        Ok(Some(Arc::new(lease)))
    }

    /// Updates the image's last-used time if that is old. While the image is leased, the time matters only after a crash.
    pub(crate) fn touch(&self) {
        if !crate::files::is_recent(&self.0) {
            self.record_use();
        }
    }

    fn record_use(&self) {
        if let Err(error) = self.0.set_modified(SystemTime::now()) {
            tracing::debug!("failed to record an image's last use: {error}");
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        // The exclusive lock succeeds only for the last user.
        if self.0.try_lock().is_ok() {
            self.record_use();
        }
    }
}

/// Returns whether any process holds a lease on the image. The check briefly locks the lease file itself, so concurrent
/// checks are serialized by a lock on the directory.
pub(crate) fn is_held(dir: &Path, digest: Digest) -> bool {
    let lock = File::open(dir).and_then(|dir| dir.lock().map(|()| dir));
    let _lock = lock.inspect_err(|error| tracing::debug!("{}: {error}", dir.display()));
    may_be_locked(&dir.join(digest.hex()))
}

/// Returns whether a file is locked, or the disk has failed to open it.
pub(crate) fn may_be_locked(path: &Path) -> bool {
    match File::open(path) {
        Ok(file) => matches!(file.try_lock(), Err(TryLockError::WouldBlock)),
        Err(error) => is_disk_fault(&error),
    }
}

/// Returns the time at which a lease was last acquired or released.
pub(crate) fn last_used(dir: &Path, digest: Digest) -> Option<SystemTime> {
    fs::metadata(dir.join(digest.hex())).and_then(|metadata| metadata.modified()).ok()
}
