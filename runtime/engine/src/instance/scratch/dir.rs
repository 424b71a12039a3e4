//! A directory that exists for as long as its value.

use std::io;
use std::path::{Path, PathBuf};

use husk_util::remove_tree;

/// A scratch directory that is removed with all its contents on drop.
#[derive(Debug)]
pub(crate) struct Scratch(PathBuf);

impl Scratch {
    /// Creates a scratch directory whose name starts with `prefix`.
    pub(crate) fn new(prefix: &str, parent: &Path) -> io::Result<Self> {
        Ok(Self(tempfile::Builder::new().prefix(prefix).tempdir_in(parent)?.keep()))
    }

    /// Takes charge of a directory that may be created later.
    pub(crate) fn at(path: PathBuf) -> Self {
        Self(path)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = remove_tree(&self.0)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(folder = %self.0.display(), %error, "cannot remove scratch directory");
        }
    }
}
