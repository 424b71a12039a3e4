//! The operations on paths, for modules and components alike. They charge new entries to the directory's quota.

use std::fs::OpenOptions;
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;
use std::sync::Arc;

use rustix::io::Errno;
use wasmtime::component::{Resource, ResourceTable};
use wasmtime_wasi::filesystem::{Descriptor, Dir, File, WasiFilesystemCtx, WasiFilesystemCtxView};
use wasmtime_wasi::p2::bindings::filesystem::types::{
    DescriptorFlags, DescriptorStat, DescriptorType, ErrorCode, HostDescriptor as _, MetadataHashValue, NewTimestamp,
    OpenFlags, PathFlags,
};
use wasmtime_wasi::p2::{FsError, FsResult};
use wasmtime_wasi::runtime::spawn_blocking;
use wasmtime_wasi::{FsPerms, OpenMode};

use super::namespace::Leaf;
use super::overlay::{Intent, Target};
use super::streams::Stream;
use super::walk::LastSymlink;
use super::{dot_locks, host_mount, synchronized};
use crate::host::fs::WithGuest;
use crate::limits::quota::{self, Quota};

const MODIFY: Intent = Intent::Write { create: false, truncate: false };

/// A path as the guest specifies it.
pub(super) struct At {
    pub(super) dir: Dir,
    pub(super) path: String,
    pub(super) lookup: PathFlags,
}

/// Calls a method of wasmtime-wasi on a descriptor that is not in the guest's table.
macro_rules! call {
    ($descriptor:expr, $method:ident($($argument:expr),*)) => {{
        let mut host = Host::default();
        let handle = host.table.push($descriptor)?;
        host.view().$method(handle, $($argument),*).await
    }};
}

/// A temporary table of descriptors.
#[derive(Default)]
struct Host {
    context: WasiFilesystemCtx,
    table: ResourceTable,
}

impl Host {
    fn view(&mut self) -> WasiFilesystemCtxView<'_> {
        WasiFilesystemCtxView { ctx: &mut self.context, table: &mut self.table }
    }

    fn add(&mut self, dir: Dir) -> FsResult<Resource<Descriptor>> {
        Ok(self.table.push(Descriptor::Dir(dir))?)
    }
}

/// Converts an error number. wasmtime-wasi would report two of them as `EIO`.
pub(super) fn to_error(errno: Errno) -> FsError {
    match errno {
        Errno::ROFS => ErrorCode::ReadOnly.into(),
        Errno::XDEV => ErrorCode::CrossDevice.into(),
        _ => io::Error::from(errno).into(),
    }
}

/// Resolves a path for an operation.
pub(super) async fn resolve(guest: &mut impl WithGuest, at: At, intent: Intent) -> FsResult<Target> {
    let target = find_target(guest, at, intent).await?;
    if let Target::At { dir, .. } = &target
        && intent != Intent::Read
    {
        guest.with(|guest| guest.files.dot_locks.track(&dir.dir));
    }
    Ok(target)
}

async fn find_target(guest: &mut impl WithGuest, at: At, intent: Intent) -> FsResult<Target> {
    let At { dir, path, lookup } = at;
    if let Some(route) = guest.with(|guest| guest.files.route(&dir)) {
        let view = guest.with(|guest| guest.files.view.clone());
        let last = if lookup.contains(PathFlags::SYMLINK_FOLLOW) { LastSymlink::Follow } else { LastSymlink::Keep };
        let alive = Arc::new(());
        let caller = Arc::downgrade(&alive);
        return spawn_blocking(move || view.prepare(&route, &path, last, intent, &caller)).await.map_err(to_error);
    }
    if intent != Intent::Read {
        guest.with(|guest| guest.files.begin_plain_change(&dir)).map_err(to_error)?;
    }
    if intent == Intent::Read || !dir.perms.write_not_permitted() {
        return Ok(Target::At { dir, path, is_resolved: false, routed: None });
    }
    match (call!(Descriptor::Dir(dir), stat_at(lookup, path)), intent) {
        (Ok(_), Intent::Create) => Err(ErrorCode::Exist.into()),
        (Err(error), Intent::Write { create: false, .. } | Intent::RemoveFile | Intent::RemoveDirectory) => Err(error),
        _ => Err(ErrorCode::ReadOnly.into()),
    }
}

/// Returns the flags with which the host looks up a target.
fn remaining(lookup: PathFlags, is_resolved: bool) -> PathFlags {
    if is_resolved { PathFlags::empty() } else { lookup }
}

/// Resolves a path for an operation that changes a directory entry.
async fn resolve_entry(guest: &mut impl WithGuest, at: At, intent: Intent) -> FsResult<(Dir, String)> {
    match resolve(guest, at, intent).await? {
        Target::At { dir, path, .. } => Ok((dir, path)),
        Target::Leaf(_) | Target::Removed => Err(ErrorCode::CrossDevice.into()),
    }
}

pub(super) async fn open(
    guest: &mut impl WithGuest,
    mut at: At,
    how: OpenFlags,
    flags: DescriptorFlags,
) -> FsResult<Descriptor> {
    let is_synchronized = flags.intersects(synchronized::flags());
    let flags = flags & !synchronized::flags();

    let (create, truncate) = (how.contains(OpenFlags::CREATE), how.contains(OpenFlags::TRUNCATE));
    let intent = match create && how.contains(OpenFlags::EXCLUSIVE) {
        _ if how.contains(OpenFlags::DIRECTORY) && (create || truncate) => return Err(ErrorCode::Invalid.into()),
        true => Intent::Create,
        false if create || truncate || flags.contains(DescriptorFlags::WRITE) => Intent::Write { create, truncate },
        false => Intent::Read,
    };
    if intent == Intent::Create {
        at.lookup = PathFlags::empty();
    }
    let lookup = at.lookup;
    let mut opened = match resolve(guest, at, intent).await? {
        Target::At { dir, path, is_resolved, routed } => {
            let lookup = remaining(lookup, is_resolved);
            if create {
                charge_entry(guest, &dir, lookup, &path).await?;
            }
            let mut host = Host::default();
            let dir = host.add(dir)?;
            let handle = host.view().open_at(dir, lookup, path, how, flags).await?;
            let opened = host.table.delete(handle)?;
            if let (Descriptor::Dir(dir), Some(route)) = (&opened, routed) {
                guest.with(|guest| guest.files.add_route(dir, route));
            }
            opened
        }
        Target::Leaf(_) if how.contains(OpenFlags::DIRECTORY) => return Err(ErrorCode::NotDirectory.into()),
        Target::Leaf(leaf) => open_leaf(guest, leaf, intent, flags.contains(DescriptorFlags::READ)).await?,
        Target::Removed => return Err(ErrorCode::NoEntry.into()),
    };
    if let Descriptor::File(file) = &mut opened {
        if is_synchronized {
            synchronized::reopen(file).await?;
        }
        guest.with(|guest| guest.quotas.track(&file.file));
        guest.with(|guest| guest.files.dot_locks.track(&file.file));
    }
    Ok(opened)
}

/// Opens a directory below a resolved one.
pub(super) async fn open_directory(dir: Dir, path: &str) -> FsResult<Arc<std::fs::File>> {
    let mut host = Host::default();
    let dir = host.add(dir)?;
    let lookup = PathFlags::SYMLINK_FOLLOW;
    let handle = host.view().open_at(dir, lookup, path.into(), OpenFlags::DIRECTORY, DescriptorFlags::READ).await?;

    match host.table.delete(handle)? {
        Descriptor::Dir(opened) => Ok(opened.dir),
        Descriptor::File(_) => Err(ErrorCode::NotDirectory.into()),
    }
}

async fn open_leaf(guest: &mut impl WithGuest, leaf: Leaf, intent: Intent, reads: bool) -> FsResult<Descriptor> {
    let (writes, truncate) = (intent != Intent::Read, matches!(intent, Intent::Write { truncate: true, .. }));
    let (path, is_writable, held) = match leaf {
        Leaf::Stream(stream) if writes == stream.is_input() => return Err(ErrorCode::Access.into()),
        Leaf::Stream(stream) => return placeholder(guest, stream),
        Leaf::Device(path) => (PathBuf::from(path), writes, None),
        Leaf::File { file, read_only } => {
            (format!("/proc/self/fd/{}", file.as_raw_fd()).into(), !read_only, Some(file))
        }
    };
    let reads = reads || !writes;
    let open = move || {
        let _held = held;
        OpenOptions::new().read(reads).write(writes).truncate(truncate).open(path)
    };
    let mut mode = OpenMode::empty();
    mode.set(OpenMode::READ, reads);
    mode.set(OpenMode::WRITE, writes);
    let perms = if is_writable { FsPerms::ReadWrite } else { FsPerms::ReadOnly };
    Ok(Descriptor::File(File::new(spawn_blocking(open).await?, perms, mode, false)))
}

fn placeholder(guest: &mut impl WithGuest, stream: Stream) -> FsResult<Descriptor> {
    Ok(Descriptor::File(guest.with(|guest| guest.files.streams.placeholder(stream))?))
}

/// Returns a descriptor from which the metadata of a leaf can be read.
fn describe(guest: &mut impl WithGuest, leaf: &Leaf) -> FsResult<Descriptor> {
    let file = match leaf {
        Leaf::Stream(stream) => return placeholder(guest, *stream),
        Leaf::Device(path) => std::fs::File::open(path)?,
        Leaf::File { file, .. } => file.try_clone()?,
    };
    Ok(Descriptor::File(File::new(file, FsPerms::ReadOnly, OpenMode::READ, false)))
}

pub(super) async fn stat(guest: &mut impl WithGuest, target: &Target, lookup: PathFlags) -> FsResult<DescriptorStat> {
    if dot_locks::is_hidden(guest, target).await? {
        return Err(ErrorCode::NoEntry.into());
    }

    match target {
        Target::At { dir, path, is_resolved, .. } => {
            call!(Descriptor::Dir(dir.clone()), stat_at(remaining(lookup, *is_resolved), path.clone()))
        }
        Target::Leaf(leaf) => call!(describe(guest, leaf)?, stat()),
        Target::Removed => Err(ErrorCode::NoEntry.into()),
    }
}

/// Returns the hash from which C libraries take the inode number.
pub(super) async fn hash(
    guest: &mut impl WithGuest,
    target: &Target,
    lookup: PathFlags,
) -> FsResult<MetadataHashValue> {
    match target {
        Target::At { dir, path, is_resolved, .. } => {
            call!(Descriptor::Dir(dir.clone()), metadata_hash_at(remaining(lookup, *is_resolved), path.clone()))
        }
        Target::Leaf(leaf) => call!(describe(guest, leaf)?, metadata_hash()),
        Target::Removed => Err(ErrorCode::NoEntry.into()),
    }
}

pub(super) async fn set_times(
    guest: &mut impl WithGuest,
    at: At,
    accessed: NewTimestamp,
    modified: NewTimestamp,
) -> FsResult<()> {
    let lookup = at.lookup;
    match resolve(guest, at, MODIFY).await? {
        Target::At { dir, path, is_resolved, .. } => {
            call!(Descriptor::Dir(dir), set_times_at(remaining(lookup, is_resolved), path, accessed, modified))
        }
        Target::Leaf(leaf @ Leaf::File { .. }) => {
            call!(open_leaf(guest, leaf, Intent::Read, true).await?, set_times(accessed, modified))
        }
        // The times of a device belong to the host.
        Target::Leaf(_) | Target::Removed => Ok(()),
    }
}

pub(super) async fn read_link(guest: &mut impl WithGuest, at: At) -> FsResult<String> {
    if let Some(index) = guest.with(|guest| super::statfs::index(guest, &at)) {
        return super::statfs::describe(guest, index).await;
    }
    match resolve(guest, at, Intent::Read).await? {
        // wasmtime-wasi refuses to return an absolute target, but the walk follows one within the container.
        Target::At { dir, path, is_resolved: true, .. } => {
            let target = spawn_blocking(move || rustix::fs::readlinkat(&dir.dir, path, Vec::new())).await;
            target.map_err(to_error)?.into_string().map_err(|_| ErrorCode::IllegalByteSequence.into())
        }
        Target::At { dir, path, .. } => call!(Descriptor::Dir(dir), readlink_at(path)),
        Target::Leaf(_) | Target::Removed => Err(ErrorCode::Invalid.into()),
    }
}

pub(super) async fn create_directory(guest: &mut impl WithGuest, at: At) -> FsResult<()> {
    if dot_locks::acquire(guest, &at).await? {
        return Ok(());
    }

    let (dir, path) = resolve_entry(guest, at, Intent::Create).await?;
    charge_entry(guest, &dir, PathFlags::empty(), &path).await?;
    call!(Descriptor::Dir(dir), create_directory_at(path))
}

pub(super) async fn symlink(guest: &mut impl WithGuest, target: String, at: At) -> FsResult<()> {
    let (dir, path) = resolve_entry(guest, at, Intent::Create).await?;
    charge_entry(guest, &dir, PathFlags::empty(), &path).await?;
    call!(Descriptor::Dir(dir), symlink_at(target, path))
}

/// Removes a file or a directory, as `intent` specifies.
pub(super) async fn remove(guest: &mut impl WithGuest, at: At, intent: Intent) -> FsResult<()> {
    let Target::At { dir, path, .. } = resolve(guest, at, intent).await? else { return Ok(()) };
    match intent {
        Intent::RemoveDirectory => {
            call!(Descriptor::Dir(dir.clone()), remove_directory_at(path.clone()))?;
            dot_locks::release(guest, dir, &path).await
        }
        _ => call!(Descriptor::Dir(dir), unlink_file_at(path)),
    }
}

pub(super) async fn link(guest: &mut impl WithGuest, from: At, to: At) -> FsResult<()> {
    let lookup = from.lookup;
    let (from, old) = resolve_entry(guest, from, MODIFY).await?;
    let (to, new) = resolve_entry(guest, to, Intent::Create).await?;
    check_same_quota(guest, &from, &to)?;
    charge_entry(guest, &to, PathFlags::empty(), &new).await?;
    let _layout = quota::lock_for_move(guest.with(|guest| guest.quotas.find(&to.dir))).await;
    let mut host = Host::default();
    let handles = (host.add(from.clone())?, host.add(to.clone())?);
    let linked = host.view().link_at(handles.0, lookup, old.clone(), handles.1, new.clone()).await;
    host_mount::correct_error(linked, [(from, old), (to, new)]).await
}

pub(super) async fn rename(guest: &mut impl WithGuest, from: At, to: At) -> FsResult<()> {
    let (from, old) = resolve_entry(guest, from, Intent::RenameFrom).await?;
    let is_directory = guest.with(|guest| guest.files.route(&to.dir).is_some())
        && call!(Descriptor::Dir(from.clone()), stat_at(PathFlags::empty(), old.clone()))?.type_
            == DescriptorType::Directory;
    let (to, new) = resolve_entry(guest, to, Intent::RenameTo { is_directory }).await?;
    check_same_quota(guest, &from, &to)?;
    let _layout = quota::lock_for_move(guest.with(|guest| guest.quotas.find(&to.dir))).await;
    let mut host = Host::default();
    let handles = (host.add(from.clone())?, host.add(to.clone())?);
    let renamed = host.view().rename_at(handles.0, old.clone(), handles.1, new.clone()).await;
    host_mount::correct_error(renamed, [(from, old), (to, new)]).await
}

fn check_same_quota(guest: &mut impl WithGuest, from: &Dir, to: &Dir) -> FsResult<()> {
    let [from, to] = [from, to].map(|dir| guest.with(|guest| guest.quotas.find(&dir.dir)));
    if quota::crosses(from.as_ref(), to.as_ref()) { Err(ErrorCode::CrossDevice.into()) } else { Ok(()) }
}

/// Charges a new entry of a directory, unless the path exists.
pub(super) async fn charge_entry(guest: &mut impl WithGuest, dir: &Dir, lookup: PathFlags, path: &str) -> FsResult<()> {
    let Some(quota) = guest.with(|guest| guest.quotas.find(&dir.dir)) else { return Ok(()) };
    let exists = call!(Descriptor::Dir(dir.clone()), stat_at(lookup, path.into())).is_ok();
    let fits = exists || quota.charge(Quota::BLOCK, &guest.with(|guest| guest.threads.clone())).await;
    if fits { Ok(()) } else { Err(ErrorCode::InsufficientSpace.into()) }
}
