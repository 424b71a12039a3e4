//! Preparation of a resolved path for an operation. As in overlayfs, a file of the image is copied into the container's
//! own layer before it is changed, and a directory of the image cannot be renamed.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{FileType, Mode};
use rustix::io::{Errno, Result};
use wasmtime_wasi::FsPerms;
use wasmtime_wasi::filesystem::Dir;

use super::copy_up::Caller;
use super::namespace::Leaf;
use super::walk::{Directory, Entry, Found, Origin, Route, View, open_child};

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
        follow: bool,
        intent: Intent,
        caller: &Caller,
    ) -> Result<Target> {
        let route = self.disambiguate(&self.guess(route, path), path, intent);
        let has_slash = path.ends_with('/');
        let mut found = self.walk(&route, path, follow || (has_slash && intent.uses_object()));
        if intent == Intent::Read && route.origin == Origin::WorkingDir {
            found = self.or_image_file(found, path, follow);
        }
        let found = found?;
        let guessed_path = match &found {
            _ if route.origin != Origin::Guessed => None,
            Found::Entry(entry) => Some(self.namespace.written.check(entry, intent).map(|()| entry.path())?),
            Found::Current(dir) | Found::Pinned(dir) => Some(dir.path.clone()),
            Found::Leaf(_) => None,
        };
        let mut target = self.prepare_found(found, has_slash, intent, caller)?;
        if let (Target::At { routed, .. }, Some(path)) = (&mut target, guessed_path) {
            *routed = Some(Route { origin: Origin::Guessed, ..Route::confined(path) });
        }
        Ok(target)
    }

    fn prepare_found(&self, found: Found, has_slash: bool, intent: Intent, caller: &Caller) -> Result<Target> {
        let may_be_in_root = match &found {
            Found::Entry(Entry { parent: dir, .. }) | Found::Current(dir) | Found::Pinned(dir) => dir.mount == 0,
            // The termination message file of a read-only root is mounted on its own.
            Found::Leaf(leaf) => matches!(leaf, Leaf::File { .. }),
        };
        if may_be_in_root && intent != Intent::Read {
            self.namespace.root_use.begin_change()?;
        }

        match (found, intent) {
            // The host would follow a symlink before a trailing slash, so the slash is checked here.
            (Found::Entry(entry), _) if has_slash && intent.uses_object() => match entry.kind() {
                Some(FileType::Directory) => self.prepare_entry(&entry, false, intent, caller),
                None if matches!(intent, Intent::Write { create: true, .. }) => Err(Errno::ISDIR),
                None => Err(Errno::NOENT),
                Some(_) => Err(Errno::NOTDIR),
            },
            (Found::Entry(entry), _) => self.prepare_entry(&entry, has_slash, intent, caller),
            (Found::Leaf(_), _) if has_slash => Err(Errno::NOTDIR),
            (_, Intent::Create) => Err(Errno::EXIST),
            (Found::Leaf(Leaf::File { read_only: true, .. }), Intent::Write { .. }) => Err(Errno::ROFS),
            (Found::Leaf(leaf), Intent::Read | Intent::Write { .. }) => Ok(Target::Leaf(leaf)),
            (Found::Current(dir) | Found::Pinned(dir), Intent::Read | Intent::Write { .. }) => {
                self.prepare_directory(&dir, intent)
            }
            (Found::Current(_) | Found::Pinned(_), Intent::RemoveFile) => Err(Errno::ISDIR),
            (Found::Current(_), Intent::RemoveDirectory) => Err(Errno::INVAL),
            _ => Err(Errno::BUSY),
        }
    }

    /// Replaces a missing file with the image's file at the same path from the root. In release 1, descriptor 3 was the
    /// root even if the image had a `WorkingDir`, and modules may rely on that to read their own files.
    fn or_image_file(&self, found: Result<Found>, path: &str, follow: bool) -> Result<Found> {
        let is_missing = match &found {
            Ok(Found::Entry(entry)) => entry.kind().is_none(),
            found => matches!(found, Err(Errno::NOENT)),
        };
        match is_missing.then(|| self.walk(&Route::confined(PathBuf::new()), path, follow)) {
            Some(Ok(Found::Entry(entry))) if entry.lower == Some(FileType::RegularFile) => Ok(Found::Entry(entry)),
            _ => found,
        }
    }

    fn prepare_directory(&self, dir: &Directory, intent: Intent) -> Result<Target> {
        let is_read_only = self.is_read_only(dir.mount);
        let (host, is_writable) = match (&dir.upper, &dir.lower) {
            _ if intent != Intent::Read && is_read_only => return Err(Errno::ROFS),
            _ if intent != Intent::Read => (self.create_upper(dir)?, true),
            (Some(upper), _) => (upper.clone(), true),
            (None, Some(lower)) => (lower.clone(), false),
            // The directory is created when it is first needed. Where that is impossible, its mount stands in for it.
            (None, None) => {
                let may_create = !is_read_only || (dir.mount == 0 && self.namespace.has_private_root);
                let created = may_create.then(|| self.create_upper(dir).ok()).flatten();
                created.map_or_else(|| (self.dirs[dir.mount].dir.clone(), false), |created| (created, true))
            }
        };
        let is_routed = dir.lower.is_some() || self.namespace.has_mounts_below(&dir.path);
        let routed = is_routed.then(|| Route::confined(dir.path.clone()));
        Ok(Target::At { dir: self.handle(dir.mount, host, is_writable), path: ".".into(), is_resolved: true, routed })
    }

    fn prepare_entry(&self, entry: &Entry, has_slash: bool, intent: Intent, caller: &Caller) -> Result<Target> {
        let (mount, is_directory) = (entry.parent.mount, entry.kind() == Some(FileType::Directory));
        let is_image_directory = is_directory && entry.lower == Some(FileType::Directory);
        let at = |host: Arc<File>, is_writable| Target::At {
            dir: self.handle(mount, host, is_writable),
            path: if has_slash { format!("{}/", entry.name) } else { entry.name.clone() },
            is_resolved: true,
            routed: is_image_directory.then(|| Route::confined(entry.path())),
        };
        let creates = matches!(intent, Intent::Create | Intent::Write { create: true, .. } | Intent::RenameTo { .. });
        match intent {
            Intent::Read => return Ok(at(entry.layer()?.clone(), entry.upper.is_some())),
            Intent::Create if entry.kind().is_some() => return Err(Errno::EXIST),
            _ if entry.kind().is_none() && !creates => return Err(Errno::NOENT),
            _ if self.is_read_only(mount) => return Err(Errno::ROFS),
            _ if entry.lower.is_none() => return Ok(at(self.create_upper(&entry.parent)?, true)),
            _ if has_slash && !is_directory => return Err(Errno::NOTDIR),
            Intent::RemoveFile if is_directory => return Err(Errno::ISDIR),
            Intent::RemoveDirectory | Intent::RenameTo { is_directory: true } if !is_directory => {
                return Err(Errno::NOTDIR);
            }
            Intent::RenameFrom if is_image_directory => return Err(Errno::XDEV),
            // The new file will cover the image's, which stays visible if the rename fails.
            Intent::RenameTo { .. } if !is_directory => return Ok(at(self.create_upper(&entry.parent)?, true)),
            Intent::RemoveDirectory | Intent::RenameTo { .. } if is_directory && !self.is_empty(&entry.open()?)? => {
                return Err(Errno::NOTEMPTY);
            }
            _ => {}
        }
        let removes = matches!(intent, Intent::RemoveFile | Intent::RemoveDirectory);
        let target = match entry.upper {
            None if removes && self.namespace.hidden().insert(entry.path()) => Target::Removed,
            // Another instance has copied or removed the entry since the walk.
            None if removes => at(self.create_upper(&entry.parent)?, true),
            None => at(self.copy_up(entry, matches!(intent, Intent::Write { truncate: true, .. }), caller)?, true),
            Some(_) => at(entry.layer()?.clone(), true),
        };
        // The upper layer now has all that is visible, so hiding the original is right even if the operation fails.
        if !(is_directory && matches!(intent, Intent::Write { .. })) {
            self.namespace.hidden().insert(entry.path());
        }
        Ok(target)
    }

    /// Returns wasmtime-wasi's handle of a host directory that belongs to a mount or to the image below it.
    fn handle(&self, mount: usize, host: Arc<File>, is_writable: bool) -> Dir {
        let mut dir = self.dirs[mount].clone();
        dir.dir = host;
        if !is_writable {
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
