//! Preparation of a resolved path for an operation. As in overlayfs, a file of the image is copied into the container's
//! own layer before it is changed, and a directory of the image cannot be renamed.
//!
//! Each [`Intent`] has one function, whose checks are in the order in which Linux makes them. [`two_paths`] has those
//! of `rename` and `link`.

mod two_paths;

use std::ffi::OsString;
use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;

use rustix::fs::{FileType, Mode};
use rustix::io::{Errno, Result};

use super::copy_up::{Caller, Content};
use super::entry::{Directory, Entry, open_child, to_errno};
use super::intent::{At, Intent, Layer, New, Place, Target};
use super::namespace::Leaf;
use super::route::{Origin, Route};
use super::walk::{Found, Slash, View};

/// A resolved path.
struct Resolved {
    found: Found,
    slash: Slash,
    /// The route that the object gets if the path has been [guessed](super::guessed).
    guessed: Option<Route>,
    /// The object's path, if it may be in the template of a [shared root](super::root).
    in_template: Option<PathBuf>,
}

impl View {
    /// Resolves a path and makes it ready for an operation that has no other path.
    pub(super) fn prepare(&self, at: &At, intent: Intent, caller: &Caller) -> Result<Target> {
        let Resolved { found, slash, guessed, in_template } = self.resolve(at, intent)?;
        let mut target = match intent {
            Intent::Read => self.read(found, slash),
            Intent::Write { create, truncate } => {
                let content = if truncate { Content::Discard } else { Content::Copy };
                if create {
                    self.write_or_create(found, slash, content, caller)
                } else {
                    self.write(found, slash, content, caller)
                }
            }
            Intent::Modify => self.modify(found, slash, caller),
            Intent::Create(new) => self.create(found, slash, new).map(Target::At),
            Intent::Lock => self.lock(found, caller),
            Intent::RemoveFile => self.remove_file(found, slash),
            Intent::RemoveDirectory => self.remove_directory(found),
            Intent::RenameFrom | Intent::RenameTo => Err(Errno::INVAL),
        }?;

        // Like a directory of the image, one of the template is found by its path after the root has been copied.
        if let (Target::At(place), Some(path)) = (&mut target, in_template) {
            place.layer = Layer::Lower;
            place.fixed_route = Some(Route::confined(path));
        }
        if let (Target::At(place), Some(route)) = (&mut target, guessed) {
            place.fixed_route = Some(route);
        }
        Ok(target)
    }

    /// Walks a path, with the conventions of older programs, and makes a copy of a shared object that is to change.
    fn resolve(&self, at: &At, intent: Intent) -> Result<Resolved> {
        let is_root_shared = self.namespace.root.is_shared();
        let route = self.disambiguate(&self.guess(&at.route, &at.path), &at.path, intent);
        let mut walked = self.walk(&route, &at.path, intent.last_symlink(at.lookup));
        if intent == Intent::Read && route.origin == Origin::WorkingDir {
            walked = self.or_image_file(walked, at);
        }
        let (found, slash) = walked?;

        if self.may_change(&found, intent) {
            if let Found::Leaf(Leaf::File { file, .. }) = &found
                && let Some(deferred) = self.namespace.deferred(file)
            {
                deferred.store().map_err(to_errno)?;
                return self.resolve(at, intent);
            }

            let is_in_template = match &found {
                // The termination message file of a read-only root is mounted on its own.
                Found::Leaf(Leaf::File { file, .. }) => self.namespace.root.may_be_in_template(file),
                _ => is_root_shared && path_in_root(&found).is_some(),
            };
            if is_in_template {
                self.namespace.root.make_own().map_err(to_errno)?;
                return self.resolve(at, intent);
            }
        }

        let guessed = if route.origin == Origin::Guessed { self.check_guess(&found, intent)? } else { None };
        let in_template = is_root_shared.then(|| path_in_root(&found)).flatten();
        Ok(Resolved { found, slash, guessed, in_template })
    }

    /// Returns `false` if an operation only reads an object, or is certain to be rejected.
    fn may_change(&self, found: &Found, intent: Intent) -> bool {
        match (found, intent) {
            (_, Intent::Read) | (Found::Leaf(Leaf::Device(_) | Leaf::Stream(_)), _) => false,
            (Found::Entry(entry), Intent::Create(_)) => !entry.exists() && !self.is_read_only(entry.parent.mount),
            (_, Intent::Create(_)) => false,
            (Found::Leaf(Leaf::File { read_only, .. }), _) => !read_only,
            (
                Found::Entry(Entry { parent: dir, .. }) | Found::Current(dir) | Found::Parent(dir) | Found::Pinned(dir),
                _,
            ) => !self.is_read_only(dir.mount),
        }
    }

    /// Replaces a missing file with the image's file at the same path from the root. In release 1, descriptor 3 was the
    /// root even if the image had a `WorkingDir`, and modules may rely on that to read their own files.
    fn or_image_file(&self, walked: Result<(Found, Slash)>, at: &At) -> Result<(Found, Slash)> {
        let is_missing = match &walked {
            Ok((Found::Entry(entry), _)) => !entry.exists(),
            other => matches!(other, Err(Errno::NOENT)),
        };
        if !is_missing {
            return walked;
        }

        let in_root = self.walk(&Route::root(), &at.path, Intent::Read.last_symlink(at.lookup));
        let is_image_file =
            matches!(&in_root, Ok((Found::Entry(entry), _)) if entry.lower == Some(FileType::RegularFile));
        if is_image_file { in_root } else { walked }
    }

    fn read(&self, found: Found, slash: Slash) -> Result<Target> {
        check_exists(&found, slash)?;
        Ok(match found {
            Found::Leaf(leaf) => Target::Leaf(leaf),
            Found::Current(dir) | Found::Parent(dir) | Found::Pinned(dir) => Target::At(self.read_directory(&dir)),
            Found::Entry(entry) => {
                let layer = if entry.upper.is_some() { Layer::Upper } else { Layer::Lower };
                Target::At(Place { layer, ..self.place(&entry, entry.layer()?.clone()) })
            }
        })
    }

    fn read_directory(&self, dir: &Directory) -> Place {
        if let Some(upper) = &dir.upper {
            return self.directory_place(dir, upper.clone(), Layer::Upper);
        }
        if let Some(lower) = &dir.lower {
            return self.directory_place(dir, lower.clone(), Layer::Lower);
        }

        // The directory is created when it is first needed. Where that is impossible, its mount stands in for it. It only
        // leads to mounts, so in a shared root every container sees it already.
        let may_create = !self.is_read_only(dir.mount) || (dir.mount == 0 && self.namespace.has_private_root);
        match may_create.then(|| self.create_upper(dir)) {
            Some(Ok(created)) => self.directory_place(dir, created, Layer::Upper),
            Some(Err(_)) | None => self.directory_place(dir, self.dirs[dir.mount].dir.clone(), Layer::Lower),
        }
    }

    fn write(&self, found: Found, slash: Slash, content: Content, caller: &Caller) -> Result<Target> {
        check_exists(&found, slash)?;
        self.write_or_create(found, Slash::Absent, content, caller)
    }

    fn write_or_create(&self, found: Found, slash: Slash, content: Content, caller: &Caller) -> Result<Target> {
        if slash == Slash::Trailing {
            return Err(Errno::ISDIR);
        }

        match found {
            Found::Leaf(leaf) => change_leaf(leaf),
            Found::Current(_) | Found::Parent(_) | Found::Pinned(_) => Err(Errno::ISDIR),
            Found::Entry(entry) => match entry.kind() {
                Some(FileType::Directory) => Err(Errno::ISDIR),
                Some(FileType::Symlink) => Err(Errno::LOOP),
                _ => self.change(&entry, content, caller).map(Target::At),
            },
        }
    }

    fn modify(&self, found: Found, slash: Slash, caller: &Caller) -> Result<Target> {
        check_exists(&found, slash)?;
        match found {
            Found::Leaf(leaf) => change_leaf(leaf),
            Found::Entry(entry) => self.change(&entry, Content::Copy, caller).map(Target::At),
            Found::Current(dir) | Found::Parent(dir) | Found::Pinned(dir) => {
                self.check_writable(&dir)?;
                Ok(Target::At(self.directory_place(&dir, self.create_upper(&dir)?, Layer::Upper)))
            }
        }
    }

    fn create(&self, found: Found, slash: Slash, new: New) -> Result<Place> {
        let ends_with_name = !matches!(found, Found::Current(_) | Found::Parent(_));
        if new == New::File && slash == Slash::Trailing && ends_with_name {
            return Err(Errno::ISDIR);
        }

        let Found::Entry(entry) = found else { return Err(Errno::EXIST) };
        if entry.exists() {
            return Err(Errno::EXIST);
        }
        if new == New::Link && slash == Slash::Trailing {
            return Err(Errno::NOENT);
        }
        self.check_writable(&entry.parent)?;
        self.upper_place(&entry)
    }

    fn lock(&self, found: Found, caller: &Caller) -> Result<Target> {
        let Found::Entry(entry) = found else { return Err(Errno::EXIST) };
        self.change(&entry, Content::Copy, caller).map(Target::At)
    }

    fn remove_file(&self, found: Found, slash: Slash) -> Result<Target> {
        let entry = match (found, slash) {
            (Found::Entry(entry), _) => entry,
            (Found::Current(_) | Found::Parent(_) | Found::Pinned(_), _) => return Err(Errno::ISDIR),
            (Found::Leaf(_), Slash::Trailing) => return Err(Errno::NOTDIR),
            (Found::Leaf(_), Slash::Absent) => return Err(Errno::BUSY),
        };

        self.check_writable(&entry.parent)?;
        match (entry.kind(), slash) {
            (None, _) => Err(Errno::NOENT),
            (Some(FileType::Directory), _) => Err(Errno::ISDIR),
            (Some(_), Slash::Trailing) => Err(Errno::NOTDIR),
            (Some(_), Slash::Absent) => self.remove(&entry),
        }
    }

    fn remove_directory(&self, found: Found) -> Result<Target> {
        let entry = match found {
            Found::Entry(entry) => entry,
            Found::Leaf(_) => return Err(Errno::NOTDIR),
            Found::Parent(_) => return Err(Errno::NOTEMPTY),
            // A C library passes the path of a mount point as `.` below its preopened directory.
            Found::Current(dir) => return Err(if self.is_mount_point(&dir) { Errno::BUSY } else { Errno::INVAL }),
            Found::Pinned(dir) => return Err(if self.is_mount_point(&dir) { Errno::BUSY } else { Errno::NOTEMPTY }),
        };

        self.check_writable(&entry.parent)?;
        match entry.kind() {
            None => Err(Errno::NOENT),
            Some(FileType::Directory) => self.check_empty_in_image(&entry).and_then(|()| self.remove(&entry)),
            Some(_) => Err(Errno::NOTDIR),
        }
    }

    /// Hides the image's version of an entry, and returns what the host must still remove.
    fn remove(&self, entry: &Entry) -> Result<Target> {
        // If the entry is hidden already, another instance has copied or removed it since the walk.
        let has_hidden = entry.lower.is_some() && self.hide(entry);
        if has_hidden && entry.upper.is_none() { Ok(Target::Removed) } else { self.upper_place(entry).map(Target::At) }
    }

    /// Returns the place in which an entry can be changed or created.
    fn change(&self, entry: &Entry, content: Content, caller: &Caller) -> Result<Place> {
        self.check_writable(&entry.parent)?;
        if entry.lower.is_none() {
            return self.upper_place(entry);
        }

        let parent = self.copy_up(entry, content, caller)?;
        // A directory keeps the entries of the image.
        if !entry.is_directory() {
            self.hide(entry);
        }
        Ok(self.place(entry, parent))
    }

    /// Hides the image's version of an entry, and returns whether it was visible.
    fn hide(&self, entry: &Entry) -> bool {
        self.namespace.hidden().insert(entry.path())
    }

    fn check_writable(&self, dir: &Directory) -> Result<()> {
        if self.is_read_only(dir.mount) { Err(Errno::ROFS) } else { Ok(()) }
    }

    /// Fails if a directory of the image has visible entries. The kernel checks all other directories.
    fn check_empty_in_image(&self, entry: &Entry) -> Result<()> {
        if entry.is_image_directory() && !self.is_empty(&entry.open()?)? { Err(Errno::NOTEMPTY) } else { Ok(()) }
    }

    fn is_mount_point(&self, dir: &Directory) -> bool {
        !dir.is_anchored && dir.path == self.namespace.directories[dir.mount].0
    }

    fn upper_place(&self, entry: &Entry) -> Result<Place> {
        Ok(self.place(entry, self.create_upper(&entry.parent)?))
    }

    fn place(&self, entry: &Entry, dir: Arc<File>) -> Place {
        let fixed_route = entry.is_image_directory().then(|| Route::confined(entry.path()));
        Place { dir, name: entry.name.clone(), mount: entry.parent.mount, layer: Layer::Upper, fixed_route }
    }

    fn directory_place(&self, dir: &Directory, host: Arc<File>, layer: Layer) -> Place {
        let has_mounts = !dir.is_anchored && self.namespace.has_mounts_below(&dir.path);
        let is_fixed = has_mounts || dir.lower.is_some() || self.is_mount_point(dir);
        let fixed_route = is_fixed.then(|| Route::confined(dir.path.clone()));
        Place { dir: host, name: OsString::from("."), mount: dir.mount, layer, fixed_route }
    }

    /// Returns the counterpart of a directory in its mount, and creates it with its ancestors if it is missing.
    pub(super) fn create_upper(&self, dir: &Directory) -> Result<Arc<File>> {
        if let Some(upper) = &dir.upper {
            return Ok(upper.clone());
        }

        let depth = self.namespace.directories[dir.mount].0.iter().count();
        let create = |parent: Arc<File>, name| match rustix::fs::mkdirat(&parent, name, Mode::from_raw_mode(0o755)) {
            Ok(()) | Err(Errno::EXIST) => open_child(&parent, name),
            Err(error) => Err(error),
        };
        dir.path.iter().skip(depth).try_fold(self.dirs[dir.mount].dir.clone(), create)
    }
}

/// Fails unless an object exists, and is a directory if its path ends with a slash.
fn check_exists(found: &Found, slash: Slash) -> Result<()> {
    let is_directory = match found {
        Found::Entry(entry) => entry.kind().ok_or(Errno::NOENT)? == FileType::Directory,
        Found::Leaf(_) => false,
        Found::Current(_) | Found::Parent(_) | Found::Pinned(_) => true,
    };
    if slash == Slash::Trailing && !is_directory { Err(Errno::NOTDIR) } else { Ok(()) }
}

fn change_leaf(leaf: Leaf) -> Result<Target> {
    if matches!(leaf, Leaf::File { read_only: true, .. }) { Err(Errno::ROFS) } else { Ok(Target::Leaf(leaf)) }
}

/// Returns the path of an object, unless it is in another mount than the root.
fn path_in_root(found: &Found) -> Option<PathBuf> {
    match found {
        Found::Entry(entry) => (entry.parent.mount == 0).then(|| entry.path()),
        Found::Current(dir) | Found::Parent(dir) | Found::Pinned(dir) => (dir.mount == 0).then(|| dir.path.clone()),
        Found::Leaf(_) => None,
    }
}
