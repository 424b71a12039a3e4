//! The errors of a build.

use std::io;
use std::path::{Path, PathBuf};

/// The reason why no card was built.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read or written.
    #[error("{}: {cause}", path.display())]
    Io {
        /// Path of the file.
        path: PathBuf,
        /// The error of the operating system.
        cause: io::Error,
    },
    /// An input is unusable. The message names it and the remedy.
    #[error("{0}")]
    Invalid(String),
}

impl Error {
    pub(crate) fn io(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |cause| Self::Io { path: path.to_owned(), cause }
    }

    /// Converts an error of the FAT writer. `remedy` applies if the files do not fit.
    pub(crate) fn from_fat(partition: &str, size: u64, remedy: &str, error: &io::Error) -> Self {
        Self::Invalid(match error.kind() {
            io::ErrorKind::StorageFull => format!("{partition} has {} MiB, and {error}; {remedy}", size >> 20),
            _ => format!("{partition}: {error}"),
        })
    }
}
