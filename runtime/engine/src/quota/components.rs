//! Quotas for components (WASI preview 2).

use std::fs::File;
use std::sync::Arc;

use wasmtime::StoreContextMut;
use wasmtime::component::{Linker, Resource};
use wasmtime_wasi::filesystem::{Descriptor, WasiFilesystemView as _};
use wasmtime_wasi::p2::bindings::filesystem::types::{
    DescriptorFlags, ErrorCode, HostDescriptor as _, OpenFlags, PathFlags,
};
use wasmtime_wasi::p2::{DynOutputStream, FsResult};

use super::stream::{ChargedStream, State};
use super::{Quota, crosses, growth, lock_for_move};
use crate::guest::Guest;

type Store<'a> = StoreContextMut<'a, Guest>;
type Fd = Resource<Descriptor>;
type Call<'a, T> = Box<dyn Future<Output = wasmtime::Result<(Result<T, ErrorCode>,)>> + Send + 'a>;

/// Wraps the functions of `wasi:filesystem` that add data, except for [`open_at`] and [`write_stream`], which the
/// wrappers for `/proc/1/fd` call.
pub(crate) fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    let mut types = linker.instance(&crate::wasi::interface("filesystem/types"))?;
    types.func_wrap_async(
        "[method]descriptor.write",
        |mut store: Store<'_>, (file, bytes, offset): (Fd, Vec<u8>, u64)| {
            call(async move {
                let guest = store.data_mut();
                if !bytes.is_empty() {
                    charge_length(guest, &file, offset.saturating_add(bytes.len() as u64)).await?;
                }
                guest.wasi.filesystem().write(file, bytes, offset).await
            })
        },
    )?;
    types.func_wrap_async("[method]descriptor.set-size", |mut store: Store<'_>, (file, size): (Fd, u64)| {
        call(async move {
            let guest = store.data_mut();
            charge_length(guest, &file, size).await?;
            guest.wasi.filesystem().set_size(file, size).await
        })
    })?;
    types.func_wrap_async(
        "[method]descriptor.create-directory-at",
        |mut store: Store<'_>, (dir, path): (Fd, String)| {
            call(async move {
                let guest = store.data_mut();
                charge_entry(guest, &dir, PathFlags::empty(), &path).await?;
                guest.wasi.filesystem().create_directory_at(dir, path).await
            })
        },
    )?;
    types.func_wrap_async(
        "[method]descriptor.symlink-at",
        |mut store: Store<'_>, (dir, target, path): (Fd, String, String)| {
            call(async move {
                let guest = store.data_mut();
                charge_entry(guest, &dir, PathFlags::empty(), &path).await?;
                guest.wasi.filesystem().symlink_at(dir, target, path).await
            })
        },
    )?;
    types.func_wrap_async(
        "[method]descriptor.link-at",
        |mut store: Store<'_>, (from, lookup, old, to, new): (Fd, PathFlags, String, Fd, String)| {
            call(async move {
                let guest = store.data_mut();
                check_same_quota(guest, &from, &to)?;
                charge_entry(guest, &to, PathFlags::empty(), &new).await?;
                let _layout = lock_for_move(find(guest, &to).map(|(quota, _)| quota)).await;
                guest.wasi.filesystem().link_at(from, lookup, old, to, new).await
            })
        },
    )?;
    types.func_wrap_async(
        "[method]descriptor.rename-at",
        |mut store: Store<'_>, (from, old, to, new): (Fd, String, Fd, String)| {
            call(async move {
                let guest = store.data_mut();
                check_same_quota(guest, &from, &to)?;
                let _layout = lock_for_move(find(guest, &to).map(|(quota, _)| quota)).await;
                guest.wasi.filesystem().rename_at(from, old, to, new).await
            })
        },
    )
}

/// Boxes a host call, and separates the error codes that the guest receives from traps.
fn call<'a, T>(work: impl Future<Output = FsResult<T>> + Send + 'a) -> Call<'a, T> {
    Box::new(async move {
        Ok((match work.await {
            Ok(value) => Ok(value),
            Err(error) => Err(error.downcast()?),
        },))
    })
}

/// Performs `open-at`, and charges a file that it creates.
pub(crate) async fn open_at(
    guest: &mut Guest,
    dir: Fd,
    lookup: PathFlags,
    path: String,
    how: OpenFlags,
    flags: DescriptorFlags,
) -> FsResult<Fd> {
    if how.contains(OpenFlags::CREATE) {
        charge_entry(guest, &dir, lookup, &path).await?;
    }
    let opened = guest.wasi.filesystem().open_at(dir, lookup, path, how, flags).await?;
    if let Some((quota, file)) = find(guest, &opened) {
        quota.track(&file);
    }
    Ok(opened)
}

/// Performs `write-via-stream` or, without an offset, `append-via-stream`.
pub(crate) fn write_stream(guest: &mut Guest, fd: Fd, offset: Option<u64>) -> FsResult<Resource<DynOutputStream>> {
    let limited = find(guest, &fd);
    let mut filesystem = guest.wasi.filesystem();
    let stream = match offset {
        Some(offset) => filesystem.write_via_stream(fd, offset)?,
        None => filesystem.append_via_stream(fd)?,
    };
    let Some((quota, file)) = limited else { return Ok(stream) };
    let (inner, threads) = (filesystem.table.delete(stream)?, guest.threads.clone());
    let charged = ChargedStream { inner, file, offset, quota, threads, state: State::Forwarded };
    Ok(filesystem.table.push(Box::new(charged) as DynOutputStream)?)
}

/// Returns the quota and the host's file of a descriptor, if it is subject to a quota.
fn find(guest: &mut Guest, fd: &Fd) -> Option<(Arc<Quota>, Arc<File>)> {
    let file = match guest.wasi.filesystem().table.get(fd).ok()? {
        Descriptor::File(file) => &file.file,
        Descriptor::Dir(dir) => &dir.dir,
    };
    Some((guest.quotas.find(file)?, file.clone()))
}

fn check_same_quota(guest: &mut Guest, from: &Fd, to: &Fd) -> FsResult<()> {
    let [from, to] = [from, to].map(|dir| find(guest, dir).map(|(quota, _)| quota));
    if crosses(from.as_ref(), to.as_ref()) { Err(ErrorCode::CrossDevice.into()) } else { Ok(()) }
}

/// Charges the extension of a file to a length.
async fn charge_length(guest: &mut Guest, fd: &Fd, length: u64) -> FsResult<()> {
    let Some((quota, file)) = find(guest, fd) else { return Ok(()) };
    let fits = quota.charge(growth(&file, Some(0), length), &guest.threads).await;
    if fits { Ok(()) } else { Err(ErrorCode::InsufficientSpace.into()) }
}

/// Charges a new entry of a directory, unless the path exists.
async fn charge_entry(guest: &mut Guest, dir: &Fd, lookup: PathFlags, path: &str) -> FsResult<()> {
    let Some((quota, _)) = find(guest, dir) else { return Ok(()) };
    let exists = guest.wasi.filesystem().stat_at(Resource::new_borrow(dir.rep()), lookup, path.into()).await.is_ok();
    let fits = exists || quota.charge(Quota::BLOCK, &guest.threads).await;
    if fits { Ok(()) } else { Err(ErrorCode::InsufficientSpace.into()) }
}
