//! Path resolution across mounts and layers.
//!
//! A walk only ever descends from a directory of the container, by one name and without letting the kernel follow a
//! symlink. It reads each symlink itself, and for `..` it descends again from the last mount point. No symlink, and no
//! concurrent rename in a shared volume, can therefore lead it out of the container or past a mount.
//!
//! The functions block, and must run with the credentials of the container's user. A walk fails with `EAGAIN` at a
//! volume whose share of threads is full, and its whole call is then [repeated](crate::limits::file_threads::FileThreads).

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::os::fd::AsFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::{AtFlags, FileType};
use rustix::io::{Errno, Result};
use wasmtime_wasi::filesystem::Dir;

use super::entry::{Directory, Entry, proc_path, to_errno};
use super::namespace::{Leaf, Mounted, Namespace};
use super::root::{open_like, redirect};
use super::route::{Origin, Route};
use crate::limits::file_threads::{assert_file_thread, enter as enter_share};
use crate::limits::owner::as_agent;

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
    /// Whether the handle of the deferred directory refers to that directory yet.
    has_deferred_dir: AtomicBool,
}

/// The treatment of a symlink that is the last name of a path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LastSymlink {
    Follow,
    Keep,
    /// As `lstat` does.
    FollowBeforeSlash,
    /// As `open` does with `O_CREAT`.
    KeepBeforeSlash,
}

/// Whether a path, or the target of its last symlink, ends with a slash and must therefore name a directory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Slash {
    Trailing,
    Absent,
}

/// The result of a walk.
pub(super) enum Found {
    /// The directory in which a path ended with `.`.
    Current(Directory),
    /// The directory in which a path ended with `..`.
    Parent(Directory),
    /// A mount point or an ancestor of one. It cannot be removed or renamed.
    Pinned(Directory),
    Leaf(Leaf),
    /// Any other name, which need not exist.
    Entry(Entry),
}

/// A part of a path.
enum Step {
    Name(OsString),
    Current,
    Up(Source),
    /// The end of the descent that `..` causes.
    AtParent,
}

/// The text from which a step comes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Path,
    Symlink,
}

/// The state of one resolution.
struct Walk<'a> {
    view: &'a View,
    route: &'a Route,
    last: LastSymlink,
    /// The steps that remain, in reverse order.
    pending: Vec<Step>,
    slash: Slash,
    symlinks: usize,
}

impl View {
    pub(super) fn new(namespace: Arc<Namespace>, dirs: Vec<Dir>) -> Self {
        Self { namespace, dirs, has_deferred_dir: AtomicBool::new(false) }
    }

    /// Creates a mounted directory if it is deferred, and redirects its handle to it. The next use repeats a failed attempt.
    pub(super) fn provide(&self, mount: usize) -> Result<()> {
        let missing = self.namespace.deferred_dir(mount).filter(|_| !self.has_deferred_dir.load(Ordering::Acquire));
        let Some(source) = missing else { return Ok(()) };

        let handle = &self.dirs[mount].dir;
        as_agent(|| redirect(handle, open_like(handle, &source.create()?)?.as_fd())).map_err(to_errno)?;
        self.has_deferred_dir.store(true, Ordering::Release);
        Ok(())
    }

    /// Prepares the current call for using the mounted directory with this index.
    fn use_mount(&self, mount: usize) -> Result<()> {
        enter_share(&self.namespace.shares[mount])?;
        self.provide(mount)
    }

    /// Resolves a path below a descriptor.
    pub(super) fn walk(&self, route: &Route, path: &OsStr, last: LastSymlink) -> Result<(Found, Slash)> {
        assert_file_thread();

        let is_absolute = path.as_bytes().starts_with(b"/");
        if path.is_empty() {
            return Err(Errno::NOENT);
        }
        if path.len() > MAX_PATH {
            return Err(Errno::NAMETOOLONG);
        }
        if is_absolute && route.origin != Origin::WorkingDir {
            return Err(Errno::PERM);
        }

        let new_walk = || Walk { view: self, route, last, pending: Vec::new(), slash: Slash::Absent, symlinks: 0 };
        let mut walk = new_walk();
        let mut found = walk.resolve(path);

        // A symlink may have been replaced and its old target removed meanwhile, as in an update of a ConfigMap.
        let is_missing = matches!(found, Err(Errno::NOENT) | Ok(Found::Entry(Entry { upper: None, lower: None, .. })));
        if is_missing && walk.symlinks > 0 {
            walk = new_walk();
            found = walk.resolve(path);
        }
        Ok((found?, walk.slash))
    }

    /// Returns whether the mounted directory with this index is read-only.
    pub(super) fn is_read_only(&self, mount: usize) -> bool {
        self.dirs[mount].perms.write_not_permitted()
    }

    /// Looks up one name. `next` is the name that follows it in the path.
    fn lookup(&self, parent: Directory, name: OsString, next: Option<&OsStr>) -> Result<Found> {
        if parent.is_anchored {
            let upper = file_type(parent.upper.as_ref(), &name)?;
            return Ok(Found::Entry(Entry { parent, name, upper, lower: None }));
        }

        let path = parent.path.join(&name);
        match self.namespace.mounted_at(&path) {
            Some(Mounted::Directory(index)) => {
                self.use_mount(*index)?;
                return Ok(Found::Pinned(self.mount_point(&path, *index)));
            }
            Some(Mounted::Leaf(leaf)) => {
                if let Leaf::File { share, .. } = leaf {
                    enter_share(share)?;
                }
                return Ok(Found::Leaf(leaf.clone()));
            }
            Some(Mounted::Deferred { file, read_only }) => {
                let file = file.open().map_err(to_errno)?;
                let share = self.namespace.root_share().clone();
                return Ok(Found::Leaf(Leaf::File { file, read_only: *read_only, share }));
            }
            None => {}
        }

        let upper = file_type(parent.upper.as_ref(), &name)?;
        let lower = file_type(parent.lower.as_ref().filter(|_| !self.namespace.hidden().contains(&path)), &name)?;
        let entry = Entry { parent, name, upper, lower };

        // A symlink above a mount point is followed, except by the paths that lead to the mount.
        let is_pinned = self.namespace.mounts_below(&path).any(|(rest, mounted)| {
            let is_visible = !entry.is_symlink() && mounted.shows_ancestors_in(entry.parent.mount);
            is_visible || next.is_some_and(|next| rest.starts_with(next))
        });
        Ok(if is_pinned { Found::Pinned(entry.open()?) } else { Found::Entry(entry) })
    }

    fn mount_point(&self, path: &Path, mount: usize) -> Directory {
        let lower = self.namespace.image.clone().filter(|_| mount == 0);
        Directory { path: path.into(), is_anchored: false, mount, upper: Some(self.dirs[mount].dir.clone()), lower }
    }

    /// Returns the current path of an anchor. It is only walked, so a concurrent rename cannot make it unsafe.
    fn locate(&self, anchor: &Directory) -> Option<PathBuf> {
        let on_host = |dir: &File| fs::read_link(proc_path(dir)).ok();
        let mount = on_host(&self.dirs[anchor.mount].dir)?;
        let own = on_host(anchor.upper.as_ref()?)?;
        Some(self.namespace.directories[anchor.mount].0.join(own.strip_prefix(mount).ok()?))
    }
}

impl Walk<'_> {
    fn resolve(&mut self, path: &OsStr) -> Result<Found> {
        let route = self.route;
        self.add(path.as_bytes(), Source::Path);

        let start = match route.anchor {
            Some(_) => self.descend_from_anchor(&route.start)?,
            None => self.descend_to(if path.as_bytes().starts_with(b"/") { Path::new("") } else { &route.start }),
        };
        self.run(start)
    }

    fn run(&mut self, mut dir: Directory) -> Result<Found> {
        for _ in 0..MAX_STEPS {
            self.view.use_mount(dir.mount)?;
            let found = match self.pending.pop().unwrap_or(Step::Current) {
                Step::Current => Found::Current(dir),
                Step::AtParent => Found::Parent(dir),
                Step::Name(name) => self.view.lookup(dir, name, self.next_name())?,
                Step::Up(source) => {
                    dir = self.ascend(&dir, source)?;
                    continue;
                }
            };

            dir = match found {
                Found::Entry(entry) if entry.is_symlink() && self.follows() => self.follow(entry)?,
                found if self.pending.is_empty() => return Ok(found),
                found => enter(found)?,
            };
        }
        Err(Errno::LOOP)
    }

    /// Makes the steps of a path the next ones.
    fn add(&mut self, path: &[u8], source: Source) {
        if self.pending.is_empty() && path.ends_with(b"/") {
            self.slash = Slash::Trailing;
        }

        let names = path.rsplit(|byte| *byte == b'/').filter(|name| !name.is_empty());
        self.pending.extend(names.map(|name| match name {
            b"." => Step::Current,
            b".." => Step::Up(source),
            _ => Step::Name(OsStr::from_bytes(name).into()),
        }));
    }

    fn next_name(&self) -> Option<&OsStr> {
        match self.pending.last()? {
            Step::Name(name) => Some(name),
            _ => None,
        }
    }

    /// Returns whether a symlink at the current position is followed.
    fn follows(&self) -> bool {
        let follows_last = match self.last {
            LastSymlink::Follow => true,
            LastSymlink::Keep => false,
            LastSymlink::FollowBeforeSlash => self.slash == Slash::Trailing,
            LastSymlink::KeepBeforeSlash => self.slash == Slash::Absent,
        };
        follows_last || !self.pending.is_empty()
    }

    /// Adds the target of a symlink, and returns the directory at which it starts.
    fn follow(&mut self, link: Entry) -> Result<Directory> {
        self.symlinks += 1;
        if self.symlinks > MAX_SYMLINKS {
            return Err(Errno::LOOP);
        }

        let target = match rustix::fs::readlinkat(link.layer()?, &link.name, Vec::new()) {
            // Another process has replaced the symlink, so the name is looked up again.
            Err(Errno::INVAL) => {
                self.pending.push(Step::Name(link.name));
                return Ok(link.parent);
            }
            target => target?,
        };
        self.add(target.as_bytes(), Source::Symlink);
        Ok(if target.as_bytes().starts_with(b"/") { self.view.mount_point(Path::new(""), 0) } else { link.parent })
    }

    /// Performs `..`. In a symlink, the parent of the root is the root.
    fn ascend(&mut self, dir: &Directory, source: Source) -> Result<Directory> {
        if source == Source::Path && !self.is_below_floor(dir) {
            return Err(Errno::PERM);
        }

        self.pending.push(Step::AtParent);
        match (dir.is_anchored, dir.path.parent()) {
            (false, parent) => Ok(self.descend_to(parent.unwrap_or(&dir.path))),
            (true, Some(parent)) => self.descend_from_anchor(parent),
            (true, None) => {
                // As on Linux, a directory that has been moved out of its mount has no parent.
                let anchor = self.view.locate(dir).ok_or(Errno::NOENT)?;
                Ok(self.descend_to(anchor.parent().unwrap_or(&anchor)))
            }
        }
    }

    fn is_below_floor(&self, dir: &Directory) -> bool {
        let floor = &self.route.floor;
        dir.is_anchored == self.route.anchor.is_some() && dir.path.starts_with(floor) && dir.path != *floor
    }

    /// Returns the innermost mount point above `path`, and adds the steps from there to `path`.
    fn descend_to(&mut self, path: &Path) -> Directory {
        let (mount_path, index) = self.view.namespace.innermost_directory(path);
        self.add_descent(path.strip_prefix(mount_path).unwrap_or(path));
        self.view.mount_point(mount_path, index)
    }

    /// Returns the route's anchor, and adds the steps from there to `path`.
    fn descend_from_anchor(&mut self, path: &Path) -> Result<Directory> {
        let anchor = self.route.anchor.as_ref().ok_or(Errno::BADF)?;
        let upper = Some(anchor.dir.upgrade().ok_or(Errno::BADF)?);
        self.add_descent(path);
        Ok(Directory { path: PathBuf::new(), is_anchored: true, mount: anchor.mount, upper, lower: None })
    }

    /// Adds the steps of a path that the walk has built itself. It has only ordinary names.
    fn add_descent(&mut self, path: &Path) {
        if self.pending.is_empty() {
            self.pending.push(Step::Current);
        }
        self.pending.extend(path.iter().rev().map(|name| Step::Name(name.into())));
    }
}

/// Returns the directory in which a walk continues.
fn enter(found: Found) -> Result<Directory> {
    match found {
        Found::Current(dir) | Found::Parent(dir) | Found::Pinned(dir) => Ok(dir),
        Found::Leaf(_) => Err(Errno::NOTDIR),
        Found::Entry(entry) => match entry.kind() {
            Some(FileType::Directory) => entry.open(),
            Some(_) => Err(Errno::NOTDIR),
            None => Err(Errno::NOENT),
        },
    }
}

fn file_type(dir: Option<&Arc<File>>, name: &OsStr) -> Result<Option<FileType>> {
    match dir.map(|dir| rustix::fs::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW)) {
        None | Some(Err(Errno::NOENT)) => Ok(None),
        Some(stat) => Ok(Some(FileType::from_raw_mode(stat?.st_mode))),
    }
}
