//! The directories and entries of a namespace, each of which may be in the image, in a mount or in both.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;
use std::sync::Arc;

use rustix::fs::{FileType, Mode, OFlags};
use rustix::io::{Errno, Result};

/// A directory of the namespace. If it is in neither layer, it exists only because mounts lie below it.
#[derive(Clone)]
pub(super) struct Directory {
    pub(super) path: PathBuf,
    /// Whether `path` is relative to an [anchor](super::route::Anchor), and not to the root.
    pub(super) is_anchored: bool,
    /// Index of the mounted directory that contains it.
    pub(super) mount: usize,
    /// Its counterpart in that mount.
    pub(super) upper: Option<Arc<File>>,
    /// Its counterpart in the image.
    pub(super) lower: Option<Arc<File>>,
}

/// A name in a directory, with its type in each layer that has it.
pub(super) struct Entry {
    pub(super) parent: Directory,
    pub(super) name: OsString,
    pub(super) upper: Option<FileType>,
    pub(super) lower: Option<FileType>,
}

impl Entry {
    pub(super) fn path(&self) -> PathBuf {
        self.parent.path.join(&self.name)
    }

    /// Returns the type that the guest sees, or `None` if the entry does not exist.
    pub(super) fn kind(&self) -> Option<FileType> {
        self.upper.or(self.lower)
    }

    pub(super) fn exists(&self) -> bool {
        self.kind().is_some()
    }

    pub(super) fn is_directory(&self) -> bool {
        self.kind() == Some(FileType::Directory)
    }

    pub(super) fn is_symlink(&self) -> bool {
        self.kind() == Some(FileType::Symlink)
    }

    /// Returns whether the entry is a directory to which the image contributes.
    pub(super) fn is_image_directory(&self) -> bool {
        self.is_directory() && self.lower == Some(FileType::Directory)
    }

    /// Returns the host's directory that holds the visible entry.
    pub(super) fn layer(&self) -> Result<&Arc<File>> {
        let upper = self.upper.and(self.parent.upper.as_ref());
        upper.or(self.lower.and(self.parent.lower.as_ref())).ok_or(Errno::NOENT)
    }

    /// Opens the entry in each layer in which it is a visible directory.
    pub(super) fn open(&self) -> Result<Directory> {
        let open = |parent: &Option<Arc<File>>, kind| {
            let parent = parent.as_ref().filter(|_| self.is_directory() && kind == Some(FileType::Directory));
            parent.map(|parent| open_child(parent, &self.name)).transpose()
        };
        Ok(Directory {
            path: self.path(),
            upper: open(&self.parent.upper, self.upper)?,
            lower: open(&self.parent.lower, self.lower)?,
            ..self.parent
        })
    }
}

/// Opens a subdirectory, but not a symlink in its place.
pub(super) fn open_child(parent: &File, name: &OsStr) -> Result<Arc<File>> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(Arc::new(rustix::fs::openat(parent, name, flags, Mode::empty())?.into()))
}

pub(super) fn to_errno(error: std::io::Error) -> Errno {
    Errno::from_io_error(&error).unwrap_or(Errno::IO)
}

/// Returns a path that leads to an open file, whatever happens to its name.
pub(super) fn proc_path(file: &File) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}
