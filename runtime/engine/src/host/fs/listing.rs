//! Directory listings. That of a routed directory merges its layers and its mount points.
//!
//! A whole directory is read into memory, and a guest can make a directory arbitrarily large, so a listing is charged
//! before it is read (RES-04).

use std::collections::BTreeMap;
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::ops::ControlFlow;

use rustix::fs::{AtFlags, FileType, Mode, OFlags, Stat};
use rustix::io::{Errno, Result};
use wasmtime_wasi::filesystem::Dir;
use wasmtime_wasi::p2::bindings::filesystem::types::DescriptorType;
use wasmtime_wasi::p2::{FsError, FsResult};
use wasmtime_wasi::runtime::spawn_blocking;

use super::namespace::{Leaf, Mounted};
use super::operations::to_error;
use super::overlay::Intent;
use super::walk::{Directory, Found, LastSymlink, View};
use crate::host::fs::FsState;
use crate::limits::account::Charge;

/// Estimated bytes of memory per byte of the directory's size. On disk an entry is little more than its name; in memory
/// it is a string and its allocation.
const PER_BYTE: u64 = 4;

/// An entry of a listing.
pub(super) struct Listed {
    pub(super) name: String,
    pub(super) kind: DescriptorType,
    pub(super) inode: u64,
}

/// Charges the listing of a directory. Also returns the entries if it is routed; wasmtime-wasi lists a plain one.
pub(super) fn prepare(
    guest: &FsState<'_>,
    dir: &Dir,
) -> impl Future<Output = FsResult<(Charge, Option<Vec<Listed>>)>> + use<> {
    let (route, view, host) = (guest.files.route(dir), guest.files.view.clone(), dir.dir.clone());
    let find = move || -> Result<_> {
        let size = |dir: &File| dir.metadata().map_or(0, |metadata| metadata.len());
        let Some(route) = route else { return Ok((size(&host), None)) };
        let route = view.disambiguate(&route, ".", Intent::Read);
        let Found::Current(dir) = view.walk(&route, ".", LastSymlink::Follow)? else { return Err(Errno::NOTDIR) };
        let layers: u64 = dir.upper.iter().chain(&dir.lower).map(|layer| size(layer)).sum();
        Ok((size(&host).saturating_add(layers), Some((view, dir))))
    };
    let charge = guest.buffers.reserve(0);
    async move {
        let (size, routed) = spawn_blocking(find).await.map_err(to_error)?;
        let mut charge = charge.map_err(FsError::trap)?;
        charge.set(size.saturating_mul(PER_BYTE)).map_err(FsError::trap)?;
        let Some((view, dir)) = routed else { return Ok((charge, None)) };
        Ok((charge, Some(spawn_blocking(move || view.list(&dir)).await.map_err(to_error)?)))
    }
}

impl View {
    /// Returns the entries of a directory, sorted by name and without `.` and `..`.
    fn list(&self, dir: &Directory) -> Result<Vec<Listed>> {
        let mut entries = BTreeMap::new();
        let _ = self.visit(dir, |layer, name| {
            entries.extend(describe_entry(layer, name).map(|entry| (name.to_owned(), entry)));
            ControlFlow::Continue(())
        })?;
        for (path, mounted) in self.namespace.mounts_below(&dir.path) {
            let mut names = path.iter();
            let name = names.next().unwrap_or_default().to_string_lossy().into_owned();
            let is_deeper = names.next().is_some();
            let synthetic = |kind| (kind, hash(dir.path.join(&name)));
            let entry = match mounted {
                _ if is_deeper && !mounted.shows_ancestors_in(dir.mount) => continue,
                _ if is_deeper => entries.get(&name).copied().unwrap_or(synthetic(DescriptorType::Directory)),
                Mounted::Directory(index) => describe(&rustix::fs::fstat(&self.dirs[*index].dir)?),
                Mounted::Leaf(Leaf::File { file, .. }) => describe(&rustix::fs::fstat(file)?),
                Mounted::Leaf(Leaf::Device(_)) => synthetic(DescriptorType::CharacterDevice),
                Mounted::Leaf(Leaf::Stream(_)) => synthetic(DescriptorType::Unknown),
            };
            entries.insert(name, entry);
        }
        Ok(entries.into_iter().map(|(name, (kind, inode))| Listed { name, kind, inode }).collect())
    }

    /// Returns whether no layer has a visible entry in a directory.
    pub(super) fn is_empty(&self, dir: &Directory) -> Result<bool> {
        Ok(self.visit(dir, |_, _| ControlFlow::Break(()))?.is_continue())
    }

    /// Calls `each` with the visible names of the lower layer, and then with those of the upper one.
    fn visit(&self, dir: &Directory, mut each: impl FnMut(&File, &str) -> ControlFlow<()>) -> Result<ControlFlow<()>> {
        for (layer, is_image) in [(&dir.lower, true), (&dir.upper, false)] {
            let Some(layer) = layer else { continue };
            let visited = visit_names(layer, |name| {
                let is_hidden = is_image && self.namespace.hidden().contains(&dir.path.join(name));
                if is_hidden { ControlFlow::Continue(()) } else { each(layer, name) }
            })?;
            if visited.is_break() {
                return Ok(visited);
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}

/// Calls `each` with the names in a directory of the host, except for `.` and `..`.
pub(super) fn visit_names<B>(dir: &File, mut each: impl FnMut(&str) -> ControlFlow<B>) -> Result<ControlFlow<B>> {
    let readable = rustix::fs::openat(dir, ".", OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    for entry in rustix::fs::Dir::new(readable)? {
        let entry = entry?;
        let name = entry.file_name().to_str().map_err(|_| Errno::ILSEQ)?;
        if !matches!(name, "." | "..")
            && let stop @ ControlFlow::Break(_) = each(name)
        {
            return Ok(stop);
        }
    }
    Ok(ControlFlow::Continue(()))
}

/// Like [`describe`], for an entry of a directory. Returns `None` if the entry has been removed.
pub(super) fn describe_entry(dir: &File, name: &str) -> Option<(DescriptorType, u64)> {
    match rustix::fs::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW) {
        Ok(stat) => Some(describe(&stat)),
        Err(Errno::NOENT) => None,
        // The guest gets the error when it uses the entry.
        Err(_) => Some((DescriptorType::Unknown, hash(name))),
    }
}

/// Returns the type of a file, and the inode number that wasmtime-wasi reports for it.
pub(super) fn describe(stat: &Stat) -> (DescriptorType, u64) {
    let kind = match FileType::from_raw_mode(stat.st_mode) {
        FileType::RegularFile => DescriptorType::RegularFile,
        FileType::Directory => DescriptorType::Directory,
        FileType::Symlink => DescriptorType::SymbolicLink,
        FileType::CharacterDevice => DescriptorType::CharacterDevice,
        FileType::BlockDevice => DescriptorType::BlockDevice,
        _ => DescriptorType::Unknown,
    };
    (kind, hash((stat.st_dev, stat.st_ino)))
}

fn hash(identity: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    identity.hash(&mut hasher);
    hasher.finish()
}
