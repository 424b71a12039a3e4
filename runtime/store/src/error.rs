//! Errors of the store, with their remedies.

use std::io;
use std::path::PathBuf;

use thiserror::Error;

use crate::key::ObjectKey;
use crate::value::ReadFailure;

/// Error from opening a store.
#[derive(Debug, Error)]
pub enum OpenError {
    /// Another process has the store open.
    #[error(
        "{}: another agent{} uses this data directory; stop it or use another --data-dir",
        path.display(),
        by.map(|pid| format!(" (process {pid})")).unwrap_or_default()
    )]
    InUse {
        /// Path of the store's file.
        path: PathBuf,
        /// PID of the other process, if it is recorded.
        by: Option<u32>,
    },
    /// An I/O operation on the file or its directory failed.
    #[error("{name}: can't {doing}: {error}; {}", remedy(error))]
    Io {
        /// Name of the store's file.
        name: String,
        /// The operation that failed.
        doing: &'static str,
        /// The underlying error.
        error: io::Error,
    },
}

/// Error from committing a batch. No part of the batch has been applied in memory.
#[derive(Debug, Error)]
pub enum CommitError {
    /// A precondition failed.
    #[error(transparent)]
    Conflict(#[from] Conflict),
    /// The batch contains an invalid write.
    #[error(transparent)]
    Invalid(#[from] InvalidWrite),
    /// The disk write failed. It is not retried: the caller has to commit the batch again.
    #[error(transparent)]
    Disk(#[from] DiskError),
}

/// An object does not meet the precondition of a write.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Conflict {
    /// The object to create already exists.
    #[error("{0} already exists")]
    Exists(ObjectKey),
    /// The object to change does not exist.
    #[error("{0} not found")]
    NotFound(ObjectKey),
    /// The object has changed since the expected version.
    #[error(
        "{key} has resourceVersion {found}, not {expected}; apply your changes to the latest version and try again"
    )]
    Version {
        /// Key of the object.
        key: ObjectKey,
        /// The version that the write expected.
        expected: u64,
        /// The object's current version.
        found: u64,
    },
}

/// A write that is invalid or exceeds a limit.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum InvalidWrite {
    /// A part of the key is empty, is too long, or contains a NUL character.
    #[error("{0:?} is not a valid object key: its parts must have 1 to 512 bytes and no NUL")]
    Key(ObjectKey),
    /// The value is larger than an API server would accept, or than the store has room for.
    #[error("{what} has {size} bytes, the limit is {limit}")]
    TooLarge {
        /// Description of the value.
        what: String,
        /// Size of the value in bytes.
        size: usize,
        /// Maximum size in bytes.
        limit: usize,
    },
    /// The metadata name is reserved for the store itself.
    #[error("{0}: metadata names that begin with `store.` are reserved")]
    ReservedFact(String),
    /// The write was posted, but must be committed because it is stored on disk.
    #[error("{0} has to be committed: it is kept on disk")]
    NeedsDisk(String),
}

/// A transaction could not be written to disk.
#[derive(Debug, Error)]
#[error("{name}: can't write the agent's state: {error}; {}", remedy(error))]
pub struct DiskError {
    /// Name of the store's file.
    pub name: String,
    /// The underlying error.
    pub error: io::Error,
}

impl DiskError {
    /// Returns whether the disk is full or a quota is exceeded.
    pub fn is_full(&self) -> bool {
        is_full(&self.error)
    }

    /// Returns whether the file system is read-only.
    pub fn is_read_only(&self) -> bool {
        self.error.kind() == io::ErrorKind::ReadOnlyFilesystem
    }
}

/// The body of an object could not be read from the disk. The object still exists.
#[derive(Debug, Error)]
#[error("cannot read {key} from the store: {cause}")]
pub struct ReadError {
    /// Key of the object.
    pub key: ObjectKey,
    /// The reason.
    pub cause: ReadFailure,
}

/// The reason why a watch cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum WatchError {
    /// The version is older than the retained history: 410 Gone, and the client must list again.
    #[error("too old resource version: {since} ({oldest})")]
    Expired {
        /// The requested version.
        since: u64,
        /// The oldest version that a watch can start from.
        oldest: u64,
    },
    /// The version is newer than the store's. Upstream responds with a 504, this message and a cause; Husk's 410 has
    /// the same effect.
    #[error("Too large resource version: {since}, current: {current}")]
    Ahead {
        /// The requested version.
        since: u64,
        /// The latest version.
        current: u64,
    },
}

pub(crate) fn is_full(error: &io::Error) -> bool {
    use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded | FileTooLarge)
}

/// Returns whether the disk is read-only or failing, which may pass.
pub(crate) fn is_fault(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::ReadOnlyFilesystem || husk_util::is_disk_fault(error) || lacks_body(error)
}

/// Returns whether a write has failed because of a body that it had to copy.
pub(crate) fn lacks_body(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<ReadError>())
}

fn remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::NotFound => "create the directory or use another --data-dir",
        io::ErrorKind::PermissionDenied => "give the agent's user write access or use another --data-dir",
        io::ErrorKind::ReadOnlyFilesystem => "mount it writable or use another --data-dir",
        _ if is_full(error) => "free space on this disk",
        _ => "check the disk or use another --data-dir",
    }
}
