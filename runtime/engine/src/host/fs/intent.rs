//! The request that an operation makes of a path, and the object of the host on which it is then performed.

use std::ffi::OsString;
use std::fs::File;
use std::sync::Arc;

use rustix::fs::{AtFlags, Mode, OFlags, Stat};
use rustix::io::Result;
use wasmtime_wasi::p2::bindings::filesystem::types::PathFlags;

use super::namespace::Leaf;
use super::route::Route;
use super::walk::LastSymlink;

/// A path as the guest specifies it.
#[derive(Clone)]
pub(super) struct At {
    /// The directory of the guest's descriptor.
    pub(super) dir: Arc<File>,
    pub(super) route: Route,
    pub(super) path: OsString,
    pub(super) lookup: PathFlags,
}

/// The use that an operation makes of a path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Intent {
    Read,
    /// Opens a file for writing.
    Write {
        create: bool,
        truncate: bool,
    },
    /// Changes the metadata of any object.
    Modify,
    /// Creates an entry that must not exist.
    Create(New),
    /// Creates a [lock directory](super::dot_locks), or takes over one that exists.
    Lock,
    RemoveFile,
    RemoveDirectory,
    RenameFrom,
    RenameTo,
}

/// The kind of a new entry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum New {
    File,
    Directory,
    /// A symlink or a hard link.
    Link,
}

impl Intent {
    /// Returns whether the operation creates the entry if it is missing.
    pub(super) fn creates(self) -> bool {
        matches!(self, Self::Write { create: true, .. } | Self::Create(_) | Self::Lock | Self::RenameTo)
    }

    /// Returns the treatment of a symlink at the end of the path. An operation on a name never follows it.
    pub(super) fn last_symlink(self, lookup: PathFlags) -> LastSymlink {
        match (self, lookup.contains(PathFlags::SYMLINK_FOLLOW)) {
            (Self::Read | Self::Modify | Self::Write { create: false, .. }, true) => LastSymlink::Follow,
            (Self::Read | Self::Modify | Self::Write { create: false, .. }, false) => LastSymlink::FollowBeforeSlash,
            (Self::Write { create: true, .. }, true) => LastSymlink::KeepBeforeSlash,
            _ => LastSymlink::Keep,
        }
    }
}

/// The object on which an operation is performed.
pub(super) enum Target {
    At(Place),
    Leaf(Leaf),
    /// The entry existed only in the image, and has been removed.
    Removed,
}

/// One name in a directory of the host, or `.` for the directory itself.
///
/// No call may follow a symlink there. Another container can create one at any time, and the kernel would resolve it
/// in the host's namespace.
#[derive(Clone)]
pub(super) struct Place {
    pub(super) dir: Arc<File>,
    pub(super) name: OsString,
    /// Index of the mounted directory that contains it.
    pub(super) mount: usize,
    pub(super) layer: Layer,
    /// The route of the object if it is a directory with a fixed path.
    pub(super) fixed_route: Option<Route>,
}

/// The layer that holds an object.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Layer {
    /// The mounted directory.
    Upper,
    /// The image, which is never changed.
    Lower,
}

impl Place {
    pub(super) fn open(&self, flags: OFlags, mode: Mode) -> Result<File> {
        Ok(rustix::fs::openat(&self.dir, &self.name, flags | OFlags::NOFOLLOW | OFlags::CLOEXEC, mode)?.into())
    }

    /// Opens the object with `O_PATH`, so that a check and a change apply to the same one.
    pub(super) fn pin(&self) -> Result<Arc<File>> {
        // Looking up `.` would need the permission to search the directory.
        if self.name == "." { Ok(self.dir.clone()) } else { self.open(OFlags::PATH, Mode::empty()).map(Arc::new) }
    }

    pub(super) fn stat(&self) -> Result<Stat> {
        match self.name == "." {
            true => rustix::fs::fstat(&self.dir),
            false => rustix::fs::statat(&self.dir, &self.name, AtFlags::SYMLINK_NOFOLLOW),
        }
    }
}
