//! Directory listings, which merge the layers of a directory and its mount points.
//!
//! A listing is a snapshot, so later changes neither repeat nor skip an entry. A guest can make a directory arbitrarily
//! large, so each entry is charged before it is added (RES-04).

use std::ffi::OsStr;
use std::fs::File;
use std::ops::ControlFlow;
use std::os::unix::ffi::OsStrExt as _;

use husk_util::attributes;
use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::{Errno, Result};
use wasmtime_wasi::filesystem::Dir;
use wasmtime_wasi::p2::bindings::filesystem::types::DescriptorType;
use wasmtime_wasi::p2::{FsError, FsResult};

use super::FsState;
use super::entry::{Directory, to_errno};
use super::intent::Intent;
use super::metadata::{describe, inode};
use super::namespace::{Leaf, Mounted};
use super::operations::to_error;
use super::route::Route;
use super::walk::{Found, LastSymlink, View};
use crate::limits::account::Charge;

/// Estimated bytes of memory for an entry, in addition to its name.
const PER_ENTRY: usize = size_of::<Listed>() + 24;

/// An entry of a listing.
pub(super) struct Listed {
    pub(super) name: Box<OsStr>,
    pub(super) kind: DescriptorType,
    pub(super) inode: u64,
    pub(super) is_mount_point: bool,
}

/// The remaining entries of a directory, sorted by name and without `.` and `..`.
pub(super) struct Listing {
    pub(super) entries: std::vec::IntoIter<Listed>,
    pub(super) charge: Charge,
}

/// A listing that is being read.
struct Collector {
    entries: Vec<Listed>,
    bytes: u64,
    charge: Charge,
}

/// Reads the entries of a directory.
pub(super) fn read(guest: &FsState<'_>, dir: &Dir) -> impl Future<Output = FsResult<Listing>> + use<> {
    let route = guest.files.route(dir);
    let view = guest.files.view.clone();
    let threads = guest.files.threads_for_dir(dir);
    let charge = guest.buffers.reserve(0);
    // An anchored route needs the directory to stay open.
    let held = dir.dir.clone();

    async move {
        let route = route?;
        let mut collector = Some(Collector { entries: Vec::new(), bytes: 0, charge: charge.map_err(FsError::trap)? });
        let list = move || {
            let _held = &held;
            let dir = view.find_directory(&route).map_err(to_error)?;
            view.list(&dir, collector.take().expect("only a failed walk is repeated"))
        };
        threads.run_across(list).await
    }
}

impl Collector {
    fn add(&mut self, name: &OsStr, (kind, inode): (DescriptorType, u64)) -> FsResult<()> {
        self.bytes += (PER_ENTRY + name.len()) as u64;
        self.charge.set(self.bytes).map_err(FsError::trap)?;
        self.entries.push(Listed { name: name.into(), kind, inode, is_mount_point: false });
        Ok(())
    }

    /// Returns the listing. Of several entries with one name, it has the first.
    fn finish(mut self) -> Listing {
        self.entries.sort_by(|a, b| a.name.cmp(&b.name));
        self.entries.dedup_by(|a, b| a.name == b.name);
        self.entries.shrink_to_fit();
        Listing { entries: self.entries.into_iter(), charge: self.charge }
    }
}

impl View {
    fn find_directory(&self, route: &Route) -> Result<Directory> {
        let dot = OsStr::new(".");
        let route = self.disambiguate(route, dot, Intent::Read);
        match self.walk(&route, dot, LastSymlink::Follow)? {
            (Found::Current(dir), _) => Ok(dir),
            _ => Err(Errno::NOTDIR),
        }
    }

    fn list(&self, dir: &Directory, mut collector: Collector) -> FsResult<Listing> {
        let mounts = || self.namespace.mounts_below(&dir.path).filter(|_| !dir.is_anchored);

        for (path, mounted) in mounts().filter(|(path, _)| path.iter().count() == 1) {
            let synthetic = |kind| Ok((kind, inode(dir.path.join(path))));
            let described = match mounted {
                Mounted::Directory(index) => self
                    .provide(*index)
                    .and_then(|()| describe_mount(&self.dirs[*index].dir, DescriptorType::Directory)),
                Mounted::Leaf(Leaf::File { file, .. }) => describe_mount(file, DescriptorType::RegularFile),
                Mounted::Deferred { file, .. } => {
                    file.open().map_err(to_errno).and_then(|file| describe_mount(&file, DescriptorType::RegularFile))
                }
                Mounted::Leaf(Leaf::Device(_)) => synthetic(DescriptorType::CharacterDevice),
                Mounted::Leaf(Leaf::Stream(_)) => synthetic(DescriptorType::Unknown),
            };
            collector.add(path.as_os_str(), described.map_err(to_error)?)?;
        }
        collector.entries.iter_mut().for_each(|entry| entry.is_mount_point = true);

        let visited = self.visit(dir, |layer, name| {
            let added = describe_entry(layer, name).map(|described| collector.add(name, described));
            added.and_then(FsResult::err).map_or(ControlFlow::Continue(()), ControlFlow::Break)
        });
        visited.map_err(to_error)?.break_value().map_or(Ok(()), Err)?;

        // The directories that lead to deeper mounts need not be in any layer.
        for (path, _) in mounts().filter(|(_, mounted)| mounted.shows_ancestors_in(dir.mount)) {
            let name = path.iter().next().unwrap_or_default();
            collector.add(name, (DescriptorType::Directory, inode(dir.path.join(name))))?;
        }
        Ok(collector.finish())
    }

    /// Returns whether no layer has a visible entry in a directory.
    pub(super) fn is_empty(&self, dir: &Directory) -> Result<bool> {
        Ok(self.visit(dir, |_, _| ControlFlow::Break(()))?.is_continue())
    }

    /// Calls `each` with the names of the upper layer, and then with the visible names of the lower one.
    fn visit<B>(
        &self,
        dir: &Directory,
        mut each: impl FnMut(&File, &OsStr) -> ControlFlow<B>,
    ) -> Result<ControlFlow<B>> {
        if let Some(upper) = &dir.upper
            && let stop @ ControlFlow::Break(_) = visit_names(upper, |name| each(upper, name))?
        {
            return Ok(stop);
        }

        let Some(lower) = &dir.lower else { return Ok(ControlFlow::Continue(())) };
        visit_names(lower, |name| {
            // Another instance may have copied the file since the upper layer was read.
            let is_hidden = self.namespace.hidden().contains(&dir.path.join(name));
            let copy = dir.upper.as_ref().filter(|upper| is_hidden && describe_entry(upper, name).is_some());
            match (is_hidden, copy) {
                (false, _) => each(lower, name),
                (true, Some(upper)) => each(upper, name),
                (true, None) => ControlFlow::Continue(()),
            }
        })
    }
}

/// Calls `each` with the names in a directory of the host, except for `.` and `..`.
fn visit_names<B>(dir: &File, mut each: impl FnMut(&OsStr) -> ControlFlow<B>) -> Result<ControlFlow<B>> {
    let readable = rustix::fs::openat(dir, ".", OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    for entry in rustix::fs::Dir::new(readable)? {
        let entry = entry?;
        let name = entry.file_name().to_bytes();
        if !matches!(name, b"." | b"..")
            && let stop @ ControlFlow::Break(_) = each(OsStr::from_bytes(name))
        {
            return Ok(stop);
        }
    }
    Ok(ControlFlow::Continue(()))
}

/// Like [`describe`], for a mounted directory or regular file. It uses cached attributes, because the volume may hang.
fn describe_mount(file: &File, kind: DescriptorType) -> Result<(DescriptorType, u64)> {
    let cached = attributes(file, "", AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC).map_err(to_errno)?;
    Ok((kind, inode((cached.device, cached.inode))))
}

/// Like [`describe`], for an entry of a directory. Returns `None` if the entry has been removed.
fn describe_entry(dir: &File, name: &OsStr) -> Option<(DescriptorType, u64)> {
    match rustix::fs::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW) {
        Ok(stat) => Some(describe(&stat)),
        Err(Errno::NOENT) => None,
        // The guest gets the error when it uses the entry.
        Err(_) => Some((DescriptorType::Unknown, inode(name))),
    }
}
