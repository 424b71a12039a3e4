//! Preparation of a resolved path for an operation. As in overlayfs, a file of the image is copied into the container's
//! own layer before it is changed, and a directory of the image cannot be renamed.
//!
//! Each [`Intent`] has one function, whose checks are in the order in which their errors take precedence.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{FileType, Mode};
use rustix::io::{Errno, Result};
use wasmtime_wasi::FsPerms;
use wasmtime_wasi::filesystem::Dir;

use super::copy_up::{Caller, Content};
use super::namespace::Leaf;
use super::walk::{Directory, Entry, Found, LastSymlink, Origin, Route, View, open_child};

/// The use that an operation makes of a path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Intent {
    Read,
    /// Changes the content or the metadata of a file.
    Write {
        create: bool,
        truncate: bool,
    },
    /// Creates an entry that must not exist.
    Create,
    RemoveFile,
    RemoveDirectory,
    RenameFrom,
    /// Receives an entry, which may be a directory.
    RenameTo {
        is_directory: bool,
    },
}

impl Intent {
    /// Returns whether the operation applies to a file or directory, and not to its name.
    fn uses_object(self) -> bool {
        matches!(self, Self::Read | Self::Write { .. })
    }
}

/// Whether a path ends with a slash, and must therefore name a directory.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Slash {
    Trailing,
    Absent,
}

/// The layer that holds an object.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Layer {
    /// The mounted directory.
    Upper,
    /// The image, which is never changed.
    Lower,
}

/// The object on which an operation is performed.
pub(super) enum Target {
    /// A path below a directory of the host.
    At {
        dir: Dir,
        path: String,
        /// Whether all symlinks have been followed. The host must not follow one that has been put there since,
        /// because it knows nothing of nested mounts.
        is_resolved: bool,
        /// The route of the object, if it is a routed directory.
        routed: Option<Route>,
    },
    Leaf(Leaf),
    /// The entry existed only in the image, and has been removed.
    Removed,
}

impl View {
    /// Resolves a path and makes it ready for an operation.
    pub(super) fn prepare(
        &self,
        route: &Route,
        path: &str,
        last: LastSymlink,
        intent: Intent,
        caller: &Caller,
    ) -> Result<Target> {
        let route = self.disambiguate(&self.guess(route, path), path, intent);
        let slash = if path.ends_with('/') { Slash::Trailing } else { Slash::Absent };
        let is_forced = slash == Slash::Trailing && intent.uses_object();

        let mut found = self.walk(&route, path, if is_forced { LastSymlink::Follow } else { last });
        if intent == Intent::Read && route.origin == Origin::WorkingDir {
            found = self.or_image_file(found, path, last);
        }
        let found = found?;

        let guessed_path = if route.origin == Origin::Guessed { self.check_guess(&found, intent)? } else { None };
        let mut target = self.prepare_found(found, slash, intent, caller)?;
        if let (Target::At { routed, .. }, Some(path)) = (&mut target, guessed_path) {
            *routed = Some(Route { origin: Origin::Guessed, ..Route::confined(path) });
        }
        Ok(target)
    }

    /// Checks and records an operation on a guessed path, and returns the path to which it has led.
    fn check_guess(&self, found: &Found, intent: Intent) -> Result<Option<PathBuf>> {
        match found {
            Found::Entry(entry) => self.namespace.written.check(entry, intent).map(|()| Some(entry.path())),
            Found::Current(dir) | Found::Pinned(dir) => Ok(Some(dir.path.clone())),
            Found::Leaf(_) => Ok(None),
        }
    }

    /// Replaces a missing file with the image's file at the same path from the root. In release 1, descriptor 3 was the
    /// root even if the image had a `WorkingDir`, and modules may rely on that to read their own files.
    fn or_image_file(&self, found: Result<Found>, path: &str, last: LastSymlink) -> Result<Found> {
        let is_missing = match &found {
            Ok(Found::Entry(entry)) => entry.kind().is_none(),
            found => matches!(found, Err(Errno::NOENT)),
        };
        match is_missing.then(|| self.walk(&Route::confined(PathBuf::new()), path, last)) {
            Some(Ok(Found::Entry(entry))) if entry.lower == Some(FileType::RegularFile) => Ok(Found::Entry(entry)),
            _ => found,
        }
    }

    fn prepare_found(&self, found: Found, slash: Slash, intent: Intent, caller: &Caller) -> Result<Target> {
        let may_be_in_root = match &found {
            Found::Entry(Entry { parent: dir, .. }) | Found::Current(dir) | Found::Pinned(dir) => dir.mount == 0,
            // The termination message file of a read-only root is mounted on its own.
            Found::Leaf(leaf) => matches!(leaf, Leaf::File { .. }),
        };
        if may_be_in_root && intent != Intent::Read {
            self.namespace.root_use.begin_change()?;
        }

        match (found, intent) {
            (Found::Entry(entry), _) => self.prepare_entry(&entry, slash, intent, caller),
            (Found::Leaf(leaf), _) => prepare_leaf(leaf, slash, intent),
            (Found::Current(dir) | Found::Pinned(dir), Intent::Read) => Ok(self.read_directory(&dir)),
            (Found::Current(dir) | Found::Pinned(dir), Intent::Write { .. }) => self.write_directory(&dir),
            (Found::Current(_) | Found::Pinned(_), Intent::Create) => Err(Errno::EXIST),
            (Found::Current(_) | Found::Pinned(_), Intent::RemoveFile) => Err(Errno::ISDIR),
            (Found::Current(_), Intent::RemoveDirectory) => Err(Errno::INVAL),
            (Found::Pinned(_), Intent::RemoveDirectory) => Err(Errno::BUSY),
            (Found::Current(_) | Found::Pinned(_), Intent::RenameFrom | Intent::RenameTo { .. }) => Err(Errno::BUSY),
        }
    }

    fn read_directory(&self, dir: &Directory) -> Target {
        if let Some(upper) = &dir.upper {
            return self.directory_target(dir, upper.clone(), Layer::Upper);
        }
        if let Some(lower) = &dir.lower {
            return self.directory_target(dir, lower.clone(), Layer::Lower);
        }

        // The directory is created when it is first needed. Where that is impossible, its mount stands in for it.
        let may_create = !self.is_read_only(dir.mount) || (dir.mount == 0 && self.namespace.has_private_root);
        match may_create.then(|| self.create_upper(dir)) {
            Some(Ok(created)) => self.directory_target(dir, created, Layer::Upper),
            Some(Err(_)) | None => self.directory_target(dir, self.dirs[dir.mount].dir.clone(), Layer::Lower),
        }
    }

    fn write_directory(&self, dir: &Directory) -> Result<Target> {
        self.check_writable(dir)?;
        Ok(self.directory_target(dir, self.create_upper(dir)?, Layer::Upper))
    }

    fn directory_target(&self, dir: &Directory, host: Arc<File>, layer: Layer) -> Target {
        let is_routed = dir.lower.is_some() || self.namespace.has_mounts_below(&dir.path);
        let routed = is_routed.then(|| Route::confined(dir.path.clone()));
        Target::At { dir: self.handle(dir.mount, host, layer), path: ".".into(), is_resolved: true, routed }
    }

    fn prepare_entry(&self, entry: &Entry, slash: Slash, intent: Intent, caller: &Caller) -> Result<Target> {
        // The host would follow a symlink before a trailing slash, so such a slash is checked here and not passed on.
        let passes_slash = slash == Slash::Trailing && !intent.uses_object();
        if slash == Slash::Trailing && intent.uses_object() {
            check_slash(entry, intent)?;
        }

        let parent = match intent {
            Intent::Read => Some(entry.layer()?.clone()),
            Intent::Write { create, truncate } => {
                if !create {
                    check_exists(entry)?;
                }
                Some(self.write(entry, if truncate { Content::Discard } else { Content::Copy }, caller)?)
            }
            Intent::Create => Some(self.create(entry)?),
            Intent::RemoveFile => self.remove_file(entry, slash)?,
            Intent::RemoveDirectory => self.remove_directory(entry)?,
            Intent::RenameFrom => Some(self.rename_from(entry, slash, caller)?),
            Intent::RenameTo { is_directory } => {
                let needs = if is_directory { Slash::Trailing } else { slash };
                Some(self.rename_to(entry, needs, caller)?)
            }
        };
        let Some(parent) = parent else { return Ok(Target::Removed) };

        let layer = if intent == Intent::Read && entry.upper.is_none() { Layer::Lower } else { Layer::Upper };
        Ok(Target::At {
            dir: self.handle(entry.parent.mount, parent, layer),
            path: if passes_slash { format!("{}/", entry.name) } else { entry.name.clone() },
            is_resolved: true,
            routed: entry.is_image_directory().then(|| Route::confined(entry.path())),
        })
    }

    /// Returns the directory in which an entry can be changed or created.
    fn write(&self, entry: &Entry, content: Content, caller: &Caller) -> Result<Arc<File>> {
        self.check_writable(&entry.parent)?;
        if entry.lower.is_none() {
            return self.create_upper(&entry.parent);
        }

        let parent = self.copy_up(entry, content, caller)?;
        // A directory keeps the entries of the image.
        if !entry.is_directory() {
            self.hide(entry);
        }
        Ok(parent)
    }

    /// Returns the directory in which a new entry can be created.
    fn create(&self, entry: &Entry) -> Result<Arc<File>> {
        if entry.kind().is_some() {
            return Err(Errno::EXIST);
        }
        self.check_writable(&entry.parent)?;
        self.create_upper(&entry.parent)
    }

    /// Returns the directory from which the host must remove a file, or `None` if the removal is complete.
    fn remove_file(&self, entry: &Entry, slash: Slash) -> Result<Option<Arc<File>>> {
        check_exists(entry)?;
        self.check_writable(&entry.parent)?;
        if entry.lower.is_none() {
            return self.create_upper(&entry.parent).map(Some);
        }

        if entry.is_directory() {
            return Err(Errno::ISDIR);
        }
        if slash == Slash::Trailing {
            return Err(Errno::NOTDIR);
        }
        self.remove_from_image(entry)
    }

    /// Like [`Self::remove_file`], for a directory.
    fn remove_directory(&self, entry: &Entry) -> Result<Option<Arc<File>>> {
        check_exists(entry)?;
        self.check_writable(&entry.parent)?;
        if entry.lower.is_none() {
            return self.create_upper(&entry.parent).map(Some);
        }

        if !entry.is_directory() {
            return Err(Errno::NOTDIR);
        }
        self.check_empty(entry)?;
        self.remove_from_image(entry)
    }

    fn remove_from_image(&self, entry: &Entry) -> Result<Option<Arc<File>>> {
        let was_visible = self.hide(entry);
        // Otherwise another instance has copied or removed the entry since the walk.
        if was_visible && entry.upper.is_none() {
            return Ok(None);
        }
        self.create_upper(&entry.parent).map(Some)
    }

    /// Returns the directory from which an entry can be moved.
    fn rename_from(&self, entry: &Entry, slash: Slash, caller: &Caller) -> Result<Arc<File>> {
        check_exists(entry)?;
        self.check_writable(&entry.parent)?;
        if entry.lower.is_none() {
            return self.create_upper(&entry.parent);
        }

        if slash == Slash::Trailing && !entry.is_directory() {
            return Err(Errno::NOTDIR);
        }
        if entry.is_image_directory() {
            return Err(Errno::XDEV);
        }
        self.detach_from_image(entry, caller)
    }

    /// Returns the directory in which an entry can be replaced. A source that is a directory counts as a slash.
    fn rename_to(&self, entry: &Entry, slash: Slash, caller: &Caller) -> Result<Arc<File>> {
        self.check_writable(&entry.parent)?;
        if entry.lower.is_none() {
            return self.create_upper(&entry.parent);
        }

        if entry.is_directory() {
            self.check_empty(entry)?;
            return self.detach_from_image(entry, caller);
        }
        if slash == Slash::Trailing {
            return Err(Errno::NOTDIR);
        }
        // The new file will cover the image's, which stays visible if the rename fails.
        self.create_upper(&entry.parent)
    }

    /// Leaves an entry only in the upper layer. That has all that is visible, even if the operation then fails.
    fn detach_from_image(&self, entry: &Entry, caller: &Caller) -> Result<Arc<File>> {
        let parent = self.copy_up(entry, Content::Copy, caller)?;
        self.hide(entry);
        Ok(parent)
    }

    /// Hides the image's version of an entry, and returns whether it was visible.
    fn hide(&self, entry: &Entry) -> bool {
        self.namespace.hidden().insert(entry.path())
    }

    fn check_writable(&self, dir: &Directory) -> Result<()> {
        if self.is_read_only(dir.mount) { Err(Errno::ROFS) } else { Ok(()) }
    }

    fn check_empty(&self, entry: &Entry) -> Result<()> {
        if self.is_empty(&entry.open()?)? { Ok(()) } else { Err(Errno::NOTEMPTY) }
    }

    /// Returns wasmtime-wasi's handle of a host directory that belongs to a mount or to the image below it.
    fn handle(&self, mount: usize, host: Arc<File>, layer: Layer) -> Dir {
        let mut dir = self.dirs[mount].clone();
        dir.dir = host;
        if layer == Layer::Lower {
            dir.perms = FsPerms::ReadOnly;
        }
        dir
    }

    /// Returns the counterpart of a directory in its mount, and creates it with its ancestors if it is missing.
    pub(super) fn create_upper(&self, dir: &Directory) -> Result<Arc<File>> {
        if let Some(upper) = &dir.upper {
            return Ok(upper.clone());
        }
        if dir.mount == 0 {
            self.namespace.root_use.begin_change()?;
        }
        let depth = self.namespace.directories[dir.mount].0.iter().count();
        dir.path.iter().skip(depth).try_fold(
            self.dirs[dir.mount].dir.clone(),
            |parent, name| match rustix::fs::mkdirat(&parent, name, Mode::from_raw_mode(0o755)) {
                Ok(()) | Err(Errno::EXIST) => open_child(&parent, Path::new(name)),
                Err(error) => Err(error),
            },
        )
    }
}

fn prepare_leaf(leaf: Leaf, slash: Slash, intent: Intent) -> Result<Target> {
    if slash == Slash::Trailing {
        return Err(Errno::NOTDIR);
    }

    let is_read_only = matches!(leaf, Leaf::File { read_only: true, .. });
    match intent {
        Intent::Read => Ok(Target::Leaf(leaf)),
        Intent::Write { .. } => {
            if is_read_only {
                Err(Errno::ROFS)
            } else {
                Ok(Target::Leaf(leaf))
            }
        }
        Intent::Create => Err(Errno::EXIST),
        Intent::RemoveFile | Intent::RemoveDirectory | Intent::RenameFrom | Intent::RenameTo { .. } => Err(Errno::BUSY),
    }
}

/// Fails unless an entry that is named with a trailing slash is a directory.
fn check_slash(entry: &Entry, intent: Intent) -> Result<()> {
    let creates = matches!(intent, Intent::Write { create: true, .. });
    match entry.kind() {
        Some(FileType::Directory) => Ok(()),
        Some(_) => Err(Errno::NOTDIR),
        None => Err(if creates { Errno::ISDIR } else { Errno::NOENT }),
    }
}

fn check_exists(entry: &Entry) -> Result<()> {
    entry.kind().map(drop).ok_or(Errno::NOENT)
}
