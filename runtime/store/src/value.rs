//! The stored bytes of a row, which may stay on disk.

use std::fmt::Debug;
use std::hash::Hasher as _;
use std::io;
use std::sync::Arc;

use fnv::FnvHasher;
use thiserror::Error;

/// The reason why stored bytes are unavailable.
#[derive(Debug, Error)]
pub enum ReadFailure {
    /// No copy can be read at present.
    #[error("{0}; check the disk and try again")]
    Unreadable(io::Error),
    /// All copies have wrong contents.
    #[error("both copies are damaged; delete it and create it again")]
    Damaged,
    /// The bytes belong to a version that has been replaced or deleted.
    #[error("this version has been replaced; read it again")]
    Expired,
}

/// A stream of rows on disk.
pub(crate) trait Source: Debug + Send + Sync {
    /// Fills `out` with the bytes at `offset`.
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), ReadFailure>;
    /// Returns whether a read at `offset` has to decompress many earlier rows.
    fn is_slow(&self, offset: u64) -> bool;
}

/// The position of a value in a [`Source`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    pub(crate) offset: u64,
    len: usize,
    digest: u64,
}

impl Span {
    pub(crate) fn new(offset: u64, bytes: &[u8]) -> Self {
        Self { offset, len: bytes.len(), digest: digest(bytes) }
    }
}

/// The value of a row.
#[derive(Clone, Debug)]
pub(crate) enum Value {
    /// The bytes are in memory.
    Inline(Vec<u8>),
    /// The bytes are in the journal.
    Stored(Arc<dyn Source>, Span),
    /// The bytes were not kept, so the value can only be compared.
    Skipped { len: usize, digest: u64 },
}

impl Value {
    pub(crate) fn number(number: u64) -> Self {
        Self::Inline(number.to_le_bytes().into())
    }

    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Inline(bytes) => bytes.len(),
            Self::Stored(_, Span { len, .. }) | Self::Skipped { len, .. } => *len,
        }
    }

    pub(crate) fn digest(&self) -> u64 {
        match self {
            Self::Inline(bytes) => digest(bytes),
            Self::Stored(_, Span { digest, .. }) | Self::Skipped { digest, .. } => *digest,
        }
    }

    /// Returns the bytes if they are in memory.
    pub(crate) fn inline(&self) -> Option<&[u8]> {
        match self {
            Self::Inline(bytes) => Some(bytes),
            Self::Stored(..) | Self::Skipped { .. } => None,
        }
    }

    /// Returns the verified bytes. It may block.
    pub(crate) fn read(&self) -> Result<Vec<u8>, ReadFailure> {
        match self {
            Self::Inline(bytes) => Ok(bytes.clone()),
            Self::Stored(source, span) => {
                let mut bytes = vec![0; span.len];
                source.read(span.offset, &mut bytes)?;
                if digest(&bytes) == span.digest { Ok(bytes) } else { Err(ReadFailure::Damaged) }
            }
            Self::Skipped { .. } => Err(ReadFailure::Expired),
        }
    }
}

/// Returns a hash that is the same on every machine.
pub(crate) fn digest(bytes: &[u8]) -> u64 {
    let mut hasher = FnvHasher::default();
    hasher.write(bytes);
    hasher.finish()
}
