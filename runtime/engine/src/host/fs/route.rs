//! The position of a directory descriptor in the container's namespace.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use super::preopens::Ambiguity;

/// The directory at which the paths below a descriptor start, and the directory that `..` in them cannot leave.
#[derive(Clone)]
pub(super) struct Route {
    pub(super) start: PathBuf,
    /// WASI forbids a path to leave its directory, and guests rely on that. The target of a symlink may leave it.
    pub(super) floor: PathBuf,
    /// The directory to which `start` and `floor` are relative, if it is not the root.
    pub(super) anchor: Option<Anchor>,
    pub(super) origin: Origin,
    pub(super) ambiguity: Ambiguity,
}

/// An open directory that can be renamed, and therefore has no fixed path. It is not in the image, and has no mounts
/// below it.
#[derive(Clone)]
pub(super) struct Anchor {
    /// Index of the mounted directory that contains it.
    pub(super) mount: usize,
    pub(super) dir: Weak<File>,
}

/// The meaning of a descriptor to the guest.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// An ordinary directory, below which all paths are relative.
    Directory,
    /// The working directory, with which the guest also uses absolute paths.
    WorkingDir,
    /// The root, against which the guest has resolved absolute and relative paths alike.
    RootOrWorkingDir,
    /// A directory that a [guessed](super::guessed) path has led to.
    Guessed,
}

impl Route {
    /// Returns the route of a directory that `..` cannot leave.
    pub(super) fn confined(path: PathBuf) -> Self {
        Self { floor: path.clone(), ..Self::unconfined(&path, Origin::Directory) }
    }

    /// Returns the route of a directory from which `..` can lead anywhere in the container.
    pub(super) fn unconfined(start: &Path, origin: Origin) -> Self {
        Self { start: start.into(), floor: PathBuf::new(), anchor: None, origin, ambiguity: Ambiguity::None }
    }

    /// Returns the route of the container's root.
    pub(super) fn root() -> Self {
        Self::confined(PathBuf::new())
    }

    /// Returns the route of an [`Anchor`].
    pub(super) fn anchored(mount: usize, dir: &Arc<File>) -> Self {
        Self { anchor: Some(Anchor { mount, dir: Arc::downgrade(dir) }), ..Self::root() }
    }
}
