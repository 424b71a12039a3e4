//! Preparation of a resolved path for an operation. As in overlayfs, a file of the image is copied into the container's
//! own layer before it is changed, and a directory of the image cannot be renamed.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError};

use rustix::fs::{AtFlags, FileType, Mode, OFlags};
use rustix::io::{Errno, Result};
use wasmtime_wasi::FsPerms;
use wasmtime_wasi::filesystem::Dir;

use super::namespace::Leaf;
use super::walk::{Directory, Entry, Found, Route, View, open_child};

/// Name of a copy until it is complete.
const PARTIAL_COPY: &str = ".husk-partial-copy";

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
    RenameTo,
}

/// The object on which an operation is performed.
pub(super) enum Target {
    /// A path below a directory of the host. `routed` is its path in the container if it is a routed directory.
    At {
        dir: Dir,
        path: String,
        routed: Option<PathBuf>,
    },
    Leaf(Leaf),
    /// The entry existed only in the image, and has been removed.
    Removed,
}

impl View {
    /// Resolves a path and makes it ready for an operation.
    pub(super) fn prepare(&self, route: &Route, path: &str, follow: bool, intent: Intent) -> Result<Target> {
        let may_copy = intent != Intent::Read && self.namespace.image.is_some();
        let _copying = may_copy.then(|| self.namespace.copying.lock().unwrap_or_else(PoisonError::into_inner));
        let has_slash = path.ends_with('/');
        match (self.walk(route, path, follow || (has_slash && intent == Intent::Read))?, intent) {
            (Found::Entry(entry), _) => self.prepare_entry(&entry, has_slash, intent),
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
        let routed = is_routed.then(|| dir.path.clone());
        Ok(Target::At { dir: self.handle(dir.mount, host, is_writable), path: ".".into(), routed })
    }

    fn prepare_entry(&self, entry: &Entry, has_slash: bool, intent: Intent) -> Result<Target> {
        let (mount, is_directory) = (entry.parent.mount, entry.kind() == Some(FileType::Directory));
        let is_image_directory = is_directory && entry.lower == Some(FileType::Directory);
        let at = |host: Arc<File>, is_writable| Target::At {
            dir: self.handle(mount, host, is_writable),
            path: if has_slash { format!("{}/", entry.name) } else { entry.name.clone() },
            routed: is_image_directory.then(|| entry.path()),
        };
        let creates = matches!(intent, Intent::Create | Intent::Write { create: true, .. } | Intent::RenameTo);
        match intent {
            Intent::Read => return Ok(at(entry.layer()?.clone(), entry.upper.is_some())),
            Intent::Create if entry.kind().is_some() => return Err(Errno::EXIST),
            _ if entry.kind().is_none() && !creates => return Err(Errno::NOENT),
            _ if self.is_read_only(mount) => return Err(Errno::ROFS),
            _ if entry.lower.is_none() => return Ok(at(self.create_upper(&entry.parent)?, true)),
            _ if has_slash && !is_directory => return Err(Errno::NOTDIR),
            Intent::RemoveFile if is_directory => return Err(Errno::ISDIR),
            Intent::RemoveDirectory if !is_directory => return Err(Errno::NOTDIR),
            Intent::RenameFrom if is_image_directory => return Err(Errno::XDEV),
            Intent::RemoveDirectory | Intent::RenameTo if is_directory && !self.is_empty(&entry.open()?)? => {
                return Err(Errno::NOTEMPTY);
            }
            _ => {}
        }
        let removes = matches!(intent, Intent::RemoveFile | Intent::RemoveDirectory);
        let target = match entry.upper {
            None if removes => Target::Removed,
            None => at(self.copy_up(entry, matches!(intent, Intent::Write { truncate: true, .. }))?, true),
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
    fn create_upper(&self, dir: &Directory) -> Result<Arc<File>> {
        if let Some(upper) = &dir.upper {
            return Ok(upper.clone());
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

    /// Copies an entry of the image into the upper layer, and returns the directory that holds the copy.
    fn copy_up(&self, entry: &Entry, skip_content: bool) -> Result<Arc<File>> {
        let (from, to, name) = (entry.layer()?, self.create_upper(&entry.parent)?, &entry.name);
        match entry.lower {
            Some(FileType::Directory) => rustix::fs::mkdirat(&to, name, Mode::from_raw_mode(0o755))?,
            Some(FileType::Symlink) => {
                rustix::fs::symlinkat(rustix::fs::readlinkat(from, name, Vec::new())?, &to, name)?
            }
            Some(FileType::RegularFile) => {
                let copied = copy_file(from, &to, name, skip_content);
                if let Err(error) = copied {
                    let _ = rustix::fs::unlinkat(&to, PARTIAL_COPY, AtFlags::empty());
                    return Err(Errno::from_io_error(&error).unwrap_or(Errno::IO));
                }
            }
            _ => return Err(Errno::PERM),
        }
        Ok(to)
    }
}

fn copy_file(from: &File, to: &File, name: &str, skip_content: bool) -> io::Result<()> {
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let mut original = File::from(rustix::fs::openat(from, name, flags, Mode::empty())?);
    let flags = flags | OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
    let mut copy = File::from(rustix::fs::openat(to, PARTIAL_COPY, flags, Mode::from_raw_mode(0o644))?);
    if !skip_content {
        io::copy(&mut original, &mut copy)?;
        copy.set_modified(original.metadata()?.modified()?)?;
    }
    Ok(rustix::fs::renameat(to, PARTIAL_COPY, to, name)?)
}
