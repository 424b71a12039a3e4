//! Quotas for core modules (WASI preview 1).
//!
//! The table of descriptors is private to wasmtime-wasi, so the wrappers keep their own for the descriptors that are
//! subject to a quota.

use std::fs::File;
use std::sync::Arc;

use wasmtime::{Caller, Linker};
use wasmtime_wasi::WasiView as _;
use wasmtime_wasi::filesystem::Descriptor;
use wasmtime_wasi::p1::types::{Ciovec, Errno, Fdflags, Lookupflags, Oflags};
use wasmtime_wasi::p1::wasi_snapshot_preview1::{self as p1, WasiSnapshotPreview1 as _};
use wiggle::{GuestMemory, GuestPtr};

use super::{Limited, Quota, crosses, growth, lock_for_move};
use crate::guest::Guest;
use crate::proc_fd::{PathOpen, enter};

const MODULE: &str = "wasi_snapshot_preview1";
const SUCCESS: i32 = Errno::Success as i32;
const NO_SPACE: wasmtime::Result<i32> = Ok(Errno::Nospc as i32);
const CROSS_DEVICE: wasmtime::Result<i32> = Ok(Errno::Xdev as i32);
/// Maximum number of buffers in one write, as on Linux.
const IOV_MAX: i32 = 1024;

/// Wraps the functions that add data or change descriptors, except for [`path_open`] and [`fd_write`], which the
/// wrappers for `/proc/1/fd` call.
pub(crate) fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    add_descriptor_calls(linker)?;
    add_path_calls(linker)
}

fn add_descriptor_calls(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    linker.func_wrap_async(
        MODULE,
        "fd_pwrite",
        |mut caller: Caller<'_, Guest>, (fd, buffers, count, offset, result): (i32, i32, i32, i64, i32)| {
            Box::new(async move {
                let (mut memory, guest) = enter(&mut caller)?;
                if let Err(errno) = charge_write(guest, &memory, fd, (buffers, count), offset as u64).await {
                    return Ok(errno as i32);
                }
                p1::fd_pwrite(&mut guest.wasi, &mut memory, fd, buffers, count, offset, result).await
            })
        },
    )?;
    linker.func_wrap_async(
        MODULE,
        "fd_filestat_set_size",
        |mut caller: Caller<'_, Guest>, (fd, size): (i32, i64)| {
            Box::new(async move {
                let (mut memory, guest) = enter(&mut caller)?;
                if let Some((quota, file, _)) = limited_file(guest, fd)
                    && !quota.charge(growth(&file, Some(0), size as u64), &guest.threads).await
                {
                    return NO_SPACE;
                }
                p1::fd_filestat_set_size(&mut guest.wasi, &mut memory, fd, size).await
            })
        },
    )?;
    linker.func_wrap_async(MODULE, "fd_renumber", |mut caller: Caller<'_, Guest>, (from, to): (i32, i32)| {
        Box::new(async move {
            let (mut memory, guest) = enter(&mut caller)?;
            let errno = p1::fd_renumber(&mut guest.wasi, &mut memory, from, to).await?;
            if errno == SUCCESS {
                let descriptors = &mut guest.quotas.descriptors;
                match descriptors.remove(&(from as u32)) {
                    Some(limited) => descriptors.insert(to as u32, limited),
                    None => descriptors.remove(&(to as u32)),
                };
            }
            Ok(errno)
        })
    })?;
    linker.func_wrap(MODULE, "fd_fdstat_set_flags", |mut caller: Caller<'_, Guest>, fd: i32, flags: i32| {
        let (mut memory, guest) = enter(&mut caller)?;
        let errno = p1::fd_fdstat_set_flags(&mut guest.wasi, &mut memory, fd, flags)?;
        if let Some(limited) = guest.quotas.descriptors.get_mut(&(fd as u32)).filter(|_| errno == SUCCESS) {
            limited.appends = appends(flags);
        }
        wasmtime::Result::<i32>::Ok(errno)
    })?;
    Ok(())
}

fn add_path_calls(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    linker.func_wrap_async(
        MODULE,
        "path_create_directory",
        |mut caller: Caller<'_, Guest>, (dir, path, length): (i32, i32, i32)| {
            Box::new(async move {
                let (mut memory, guest) = enter(&mut caller)?;
                if !charge_entry(guest, &mut memory, dir, 0, (path, length)).await {
                    return NO_SPACE;
                }
                p1::path_create_directory(&mut guest.wasi, &mut memory, dir, path, length).await
            })
        },
    )?;
    linker.func_wrap_async(
        MODULE,
        "path_symlink",
        |mut caller: Caller<'_, Guest>, (target, target_length, dir, path, length): (i32, i32, i32, i32, i32)| {
            Box::new(async move {
                let (mut memory, guest) = enter(&mut caller)?;
                if !charge_entry(guest, &mut memory, dir, 0, (path, length)).await {
                    return NO_SPACE;
                }
                p1::path_symlink(&mut guest.wasi, &mut memory, target, target_length, dir, path, length).await
            })
        },
    )?;
    linker.func_wrap_async(
        MODULE,
        "path_link",
        |mut caller: Caller<'_, Guest>, arguments: (i32, i32, i32, i32, i32, i32, i32)| {
            Box::new(async move {
                let (from, lookup, old, old_length, to, new, new_length) = arguments;
                let (mut memory, guest) = enter(&mut caller)?;
                if crosses(quota_of(guest, from), quota_of(guest, to)) {
                    return CROSS_DEVICE;
                }
                if !charge_entry(guest, &mut memory, to, 0, (new, new_length)).await {
                    return NO_SPACE;
                }
                let _layout = lock_for_move(quota_of(guest, to).cloned()).await;
                p1::path_link(&mut guest.wasi, &mut memory, from, lookup, old, old_length, to, new, new_length).await
            })
        },
    )?;
    linker.func_wrap_async(
        MODULE,
        "path_rename",
        |mut caller: Caller<'_, Guest>, arguments: (i32, i32, i32, i32, i32, i32)| {
            Box::new(async move {
                let (from, old, old_length, to, new, new_length) = arguments;
                let (mut memory, guest) = enter(&mut caller)?;
                if crosses(quota_of(guest, from), quota_of(guest, to)) {
                    return CROSS_DEVICE;
                }
                let _layout = lock_for_move(quota_of(guest, to).cloned()).await;
                p1::path_rename(&mut guest.wasi, &mut memory, from, old, old_length, to, new, new_length).await
            })
        },
    )?;
    Ok(())
}

/// Performs `path_open`, charges a file that it creates, and records the quota of the new descriptor.
pub(crate) async fn path_open(
    guest: &mut Guest,
    memory: &mut GuestMemory<'_>,
    (dir, lookup, path, length, how, rights, inherited, flags, result): PathOpen,
) -> wasmtime::Result<i32> {
    let creates = Oflags::from_bits_truncate(how as u16).contains(Oflags::CREAT);
    if creates && !charge_entry(guest, memory, dir, lookup, (path, length)).await {
        return NO_SPACE;
    }
    let has_quotas = !guest.quotas.all.is_empty();
    let mut known = Vec::new();
    if has_quotas {
        // The first call that uses a descriptor adds the preopened directories to the table.
        let _ = guest.wasi.fd_prestat_get(memory, dir.into());
        known.extend(host_files(guest).map(|file| Arc::as_ptr(file).addr()));
        known.sort_unstable();
    }
    let wasi = &mut guest.wasi;
    let errno = p1::path_open(wasi, memory, dir, lookup, path, length, how, rights, inherited, flags, result).await?;
    if has_quotas && errno == SUCCESS {
        let fd: u32 = memory.read(GuestPtr::new(result as u32))?;
        guest.quotas.descriptors.remove(&fd);
        let opened = host_files(guest).find(|file| known.binary_search(&Arc::as_ptr(file).addr()).is_err()).cloned();
        if let Some(file) = opened
            && let Some(quota) = guest.quotas.find(&file)
        {
            quota.track(&file);
            guest
                .quotas
                .descriptors
                .insert(fd, Limited { quota, file: Arc::downgrade(&file), appends: appends(flags) });
        }
    }
    Ok(errno)
}

/// Performs `fd_write`, and charges the growth of the file.
pub(crate) async fn fd_write(
    guest: &mut Guest,
    memory: &mut GuestMemory<'_>,
    (fd, buffers, count, result): (i32, i32, i32, i32),
) -> wasmtime::Result<i32> {
    if quota_of(guest, fd).is_some()
        && let Ok(offset) = guest.wasi.fd_tell(memory, fd.into())
        && let Err(errno) = charge_write(guest, memory, fd, (buffers, count), offset).await
    {
        return Ok(errno as i32);
    }
    p1::fd_write(&mut guest.wasi, memory, fd, buffers, count, result).await
}

fn appends(flags: i32) -> bool {
    Fdflags::from_bits_truncate(flags as u16).contains(Fdflags::APPEND)
}

fn host_files(guest: &mut Guest) -> impl Iterator<Item = &Arc<File>> {
    let descriptors = guest.wasi.ctx().table.iter_mut().filter_map(|entry| entry.downcast_ref::<Descriptor>());
    descriptors.map(|descriptor| match descriptor {
        Descriptor::File(file) => &file.file,
        Descriptor::Dir(dir) => &dir.dir,
    })
}

fn quota_of(guest: &Guest, fd: i32) -> Option<&Arc<Quota>> {
    guest.quotas.descriptors.get(&(fd as u32)).map(|limited| &limited.quota)
}

/// Returns the quota of an open file, the host's file, and whether writes append.
fn limited_file(guest: &Guest, fd: i32) -> Option<(Arc<Quota>, Arc<File>, bool)> {
    let limited = guest.quotas.descriptors.get(&(fd as u32))?;
    Some((limited.quota.clone(), limited.file.upgrade()?, limited.appends))
}

/// Charges a write of the first buffer that is not empty, which is the only one that wasmtime-wasi writes.
async fn charge_write(
    guest: &mut Guest,
    memory: &GuestMemory<'_>,
    fd: i32,
    (buffers, count): (i32, i32),
    offset: u64,
) -> Result<(), Errno> {
    let Some((quota, file, appends)) = limited_file(guest, fd) else { return Ok(()) };
    if !(0..=IOV_MAX).contains(&count) {
        return Err(Errno::Inval);
    }
    let buffers = GuestPtr::<[Ciovec]>::new((buffers as u32, count as u32));
    let length = buffers.iter().map_while(|buffer| Some(memory.read(buffer.ok()?).ok()?.buf_len)).find(|n| *n > 0);
    let bytes = length.map_or(0, |length| growth(&file, (!appends).then_some(offset), length.into()));
    if quota.charge(bytes, &guest.threads).await { Ok(()) } else { Err(Errno::Nospc) }
}

/// Charges a new entry of a directory, unless the path exists. Returns whether it fits.
async fn charge_entry(
    guest: &mut Guest,
    memory: &mut GuestMemory<'_>,
    dir: i32,
    lookup: i32,
    (path, length): (i32, i32),
) -> bool {
    let Some(quota) = quota_of(guest, dir).cloned() else { return true };
    let (lookup, path) = (Lookupflags::from_bits_truncate(lookup as u32), GuestPtr::new((path as u32, length as u32)));
    let exists = guest.wasi.path_filestat_get(memory, dir.into(), lookup, path).await.is_ok();
    exists || quota.charge(Quota::BLOCK, &guest.threads).await
}
