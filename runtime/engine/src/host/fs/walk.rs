//! Path resolution across mounts and layers.
//!
//! Each step opens one name without following it, so a guest that swaps a directory for a symlink cannot lead the walk
//! out of the container. The functions block, and must run with the credentials of the container's user.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{AtFlags, FileType, Mode, OFlags};
use rustix::io::{Errno, Result};
use wasmtime_wasi::filesystem::Dir;

use super::namespace::{Leaf, Mounted, Namespace};
use crate::host::fs::preopens::Ambiguity;

/// Maximum length of a path in bytes, as on Linux.
pub(super) const MAX_PATH: usize = 4095;
/// Maximum number of symlinks in one path, as on Linux.
const MAX_SYMLINKS: usize = 40;
/// Maximum number of names looked up for one path. Each `..` repeats the steps from the last mount point.
const MAX_STEPS: usize = 16 * 1024;

/// A namespace together with one instance's handles of its mounted directories.
pub(super) struct View {
    pub(super) namespace: Arc<Namespace>,
    pub(super) dirs: Vec<Dir>,
}

/// The position of a directory descriptor in the namespace.
#[derive(Clone)]
pub(super) struct Route {
    /// The directory at which a relative path starts.
    pub(super) start: PathBuf,
    /// The directory that a path cannot leave.
    pub(super) floor: PathBuf,
    pub(super) origin: Origin,
    pub(super) ambiguity: Ambiguity,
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
    /// Returns the route of a directory that paths cannot leave.
    pub(super) fn confined(path: PathBuf) -> Self {
        Self { start: path.clone(), floor: path, origin: Origin::Directory, ambiguity: Ambiguity::None }
    }

    /// Returns the route of a directory from which paths can lead anywhere in the container.
    pub(super) fn unconfined(start: &Path, origin: Origin) -> Self {
        Self { start: start.into(), floor: PathBuf::new(), origin, ambiguity: Ambiguity::None }
    }
}

/// A directory of the namespace. If it is in neither layer, it exists only because mounts lie below it.
#[derive(Clone)]
pub(super) struct Directory {
    pub(super) path: PathBuf,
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
    pub(super) name: String,
    pub(super) upper: Option<FileType>,
    pub(super) lower: Option<FileType>,
}

/// The treatment of a symlink that is the last name of a path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LastSymlink {
    Follow,
    Keep,
}

/// The result of a walk.
pub(super) enum Found {
    /// The directory in which a path ended with `.` or `..`.
    Current(Directory),
    /// A mount point or an ancestor of one. It cannot be removed or renamed.
    Pinned(Directory),
    Leaf(Leaf),
    /// Any other name, which need not exist.
    Entry(Entry),
}

impl Entry {
    pub(super) fn path(&self) -> PathBuf {
        self.parent.path.join(&self.name)
    }

    /// Returns the type that the guest sees, or `None` if the entry does not exist.
    pub(super) fn kind(&self) -> Option<FileType> {
        self.upper.or(self.lower)
    }

    pub(super) fn is_directory(&self) -> bool {
        self.kind() == Some(FileType::Directory)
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
            let parent = parent.as_ref().filter(|_| kind == Some(FileType::Directory) && self.kind() == kind);
            parent.map(|parent| open_child(parent, Path::new(&self.name))).transpose()
        };
        let (upper, lower) = (open(&self.parent.upper, self.upper)?, open(&self.parent.lower, self.lower)?);
        Ok(Directory { path: self.path(), mount: self.parent.mount, upper, lower })
    }
}

impl View {
    /// Resolves `path`.
    pub(super) fn walk(&self, route: &Route, path: &str, last: LastSymlink) -> Result<Found> {
        let follow = last == LastSymlink::Follow;
        let start = Self::start(route, path)?;
        // The names that remain, in reverse order.
        let mut pending: Vec<String> = names(path).collect();
        if pending.is_empty() {
            pending.push(".".into());
        }
        let mut dir = self.restart(start, &mut pending);
        let mut symlinks = 0;
        for _ in 0..MAX_STEPS {
            let Some(name) = pending.pop() else { return Ok(Found::Current(dir)) };
            if name == ".." {
                let parent = dir.path.parent().filter(|_| dir.path != route.floor).ok_or(Errno::PERM)?;
                pending.push(".".into());
                dir = self.restart(parent, &mut pending);
            }
            if name == "." || name == ".." {
                continue;
            }
            dir = match self.lookup(dir, name, pending.last())? {
                Found::Entry(entry) if entry.kind() == Some(FileType::Symlink) && (follow || !pending.is_empty()) => {
                    symlinks += 1;
                    let target = rustix::fs::readlinkat(entry.layer()?, &entry.name, Vec::new())?;
                    let target = target.to_str().map_err(|_| Errno::ILSEQ)?;
                    pending.extend(names(target));
                    match target.starts_with('/') {
                        _ if symlinks > MAX_SYMLINKS => return Err(Errno::LOOP),
                        true if route.floor.as_os_str().is_empty() => self.mount_point(Path::new(""), 0),
                        true => return Err(Errno::PERM),
                        false => entry.parent,
                    }
                }
                found if pending.is_empty() => return Ok(found),
                Found::Current(dir) | Found::Pinned(dir) => dir,
                Found::Entry(entry) if entry.kind() == Some(FileType::Directory) => entry.open()?,
                Found::Entry(entry) if entry.kind().is_none() => return Err(Errno::NOENT),
                Found::Entry(_) | Found::Leaf(_) => return Err(Errno::NOTDIR),
            };
        }
        Err(Errno::LOOP)
    }

    /// Returns the directory at which `path` starts.
    fn start<'a>(route: &'a Route, path: &str) -> Result<&'a Path> {
        match route.origin {
            _ if path.is_empty() => Err(Errno::NOENT),
            _ if path.len() > MAX_PATH => Err(Errno::NAMETOOLONG),
            Origin::WorkingDir if path.starts_with('/') => Ok(Path::new("")),
            _ if path.starts_with('/') => Err(Errno::PERM),
            _ => Ok(&route.start),
        }
    }

    /// Returns the innermost mount point above `path`, and adds the names from there to `path` to `pending`.
    fn restart(&self, path: &Path, pending: &mut Vec<String>) -> Directory {
        let (mount_path, index) = self.namespace.innermost_directory(path);
        let rest = path.strip_prefix(mount_path).unwrap_or(path);
        pending.extend(rest.iter().rev().map(|name| name.to_string_lossy().into_owned()));
        self.mount_point(mount_path, index)
    }

    /// Looks up one name. `next` is the name that follows it in the path.
    fn lookup(&self, parent: Directory, name: String, next: Option<&String>) -> Result<Found> {
        let (namespace, path) = (&self.namespace, parent.path.join(&name));
        match namespace.mounted_at(&path) {
            Some(Mounted::Directory(index)) => return Ok(Found::Pinned(self.mount_point(&path, *index))),
            Some(Mounted::Leaf(leaf)) => return Ok(Found::Leaf(leaf.clone())),
            None => {}
        }
        let lower = parent.lower.as_ref().filter(|_| !namespace.hidden().contains(&path));
        let (upper, lower) = (file_type(parent.upper.as_ref(), &name)?, file_type(lower, &name)?);
        let entry = Entry { parent, name, upper, lower };
        // A symlink above a mount point is followed, except by the paths that lead to the mount.
        let is_pinned = namespace.mounts_below(&path).any(|(rest, mounted)| {
            let is_visible = entry.kind() != Some(FileType::Symlink) && mounted.shows_ancestors_in(entry.parent.mount);
            is_visible || next.is_some_and(|next| rest.starts_with(next))
        });
        Ok(if is_pinned { Found::Pinned(entry.open()?) } else { Found::Entry(entry) })
    }

    fn mount_point(&self, path: &Path, mount: usize) -> Directory {
        let lower = self.namespace.image.clone().filter(|_| mount == 0);
        Directory { path: path.into(), mount, upper: Some(self.dirs[mount].dir.clone()), lower }
    }

    /// Returns whether the mounted directory with this index is read-only.
    pub(super) fn is_read_only(&self, mount: usize) -> bool {
        self.dirs[mount].perms.write_not_permitted()
    }
}

/// Returns the names of a path in reverse order.
fn names(path: &str) -> impl Iterator<Item = String> {
    path.rsplit('/').filter(|name| !name.is_empty()).map(String::from)
}

/// Opens a subdirectory, but not a symlink in its place.
pub(super) fn open_child(parent: &File, name: &Path) -> Result<Arc<File>> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(Arc::new(rustix::fs::openat(parent, name, flags, Mode::empty())?.into()))
}

fn file_type(dir: Option<&Arc<File>>, name: &str) -> Result<Option<FileType>> {
    match dir.map(|dir| rustix::fs::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW)) {
        None | Some(Err(Errno::NOENT)) => Ok(None),
        Some(stat) => Ok(Some(FileType::from_raw_mode(stat?.st_mode))),
    }
}
