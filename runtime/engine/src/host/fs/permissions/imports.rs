//! The functions of `husk:files` for components and for core modules.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;

use wasmtime::{StoreContextMut, component};
use wasmtime_wasi::p1::types::Error;
use wasmtime_wasi::p2::FsResult;
use wasmtime_wasi::p2::bindings::filesystem::types::PathFlags;
use wiggle::GuestPtr;

use super::{Attributes, access, get, set_mode, set_owner};
use crate::host::fs::intent::At;
use crate::host::fs::modules::{errno, function, read_path};
use crate::host::fs::names::from_guest;
use crate::host::fs::route::Route;
use crate::host::fs::{FsState, FsView};

const INTERFACE: &str = "husk:files/permissions@0.1.0";
/// Import module name for core modules.
const MODULE: &str = "husk:files";
/// The ID with which a core module leaves a user or a group unchanged.
const UNCHANGED: u32 = u32::MAX;

/// Defines a function of the interface whose body is asynchronous and returns an [`FsResult`].
macro_rules! method {
    ($interface:ident, $name:literal, |$guest:ident, $($argument:ident: $type:ty),*| $body:expr) => {
        $interface.func_wrap_async($name, |mut store: StoreContextMut<'_, G>, ($($argument,)*): ($($type,)*)| {
            Box::new(async move {
                let $guest = &mut store.data_mut().fs();
                with_errno($body)
            })
        })?
    };
}

pub(in crate::host::fs) fn add_to_components<G: FsView>(linker: &mut component::Linker<G>) -> wasmtime::Result<()> {
    let mut interface = linker.instance(INTERFACE)?;
    method!(interface, "get", |guest, path: String, follow: bool| {
        let at = locate(guest, from_guest(path), lookup(follow));
        get(guest, at).await
    });
    method!(interface, "set-mode", |guest, path: String, mode: u32| {
        let at = locate(guest, from_guest(path), PathFlags::SYMLINK_FOLLOW);
        set_mode(guest, at, mode).await
    });
    method!(interface, "set-owner", |guest, path: String, follow: bool, user: Option<u32>, group: Option<u32>| {
        let at = locate(guest, from_guest(path), lookup(follow));
        set_owner(guest, at, user, group).await
    });
    method!(interface, "access", |guest, path: String, wanted: u32| {
        let at = locate(guest, from_guest(path), PathFlags::SYMLINK_FOLLOW);
        access(guest, at, wanted).await
    });
    interface.func_wrap("set-umask", |mut store: StoreContextMut<'_, G>, (mask,): (u32,)| {
        store.data_mut().fs().files.umask = Some(mask);
        Ok(())
    })
}

pub(in crate::host::fs) fn add_to_modules<G: FsView>(linker: &mut wasmtime::Linker<G>) -> wasmtime::Result<()> {
    function!(linker, MODULE => "path_get_permissions", |guest, memory, path: u32, length: u32, follow: u32, result: u32| {
        let at = locate(guest, read_path(memory, path, length)?, lookup(follow != 0));
        let Attributes { mode, user, group } = get(guest, at).await?;
        let bytes = [mode, user, group].map(u32::to_le_bytes);
        Ok(memory.copy_from_slice(bytes.as_flattened(), GuestPtr::new((result, size_of_val(&bytes) as u32)))?)
    });
    function!(linker, MODULE => "path_set_mode", |guest, memory, path: u32, length: u32, mode: u32| {
        let at = locate(guest, read_path(memory, path, length)?, PathFlags::SYMLINK_FOLLOW);
        Ok(set_mode(guest, at, mode).await?)
    });
    function!(linker, MODULE => "path_set_owner", |guest, memory, path: u32, length: u32, follow: u32, user: u32, group: u32| {
        let at = locate(guest, read_path(memory, path, length)?, lookup(follow != 0));
        let [user, group] = [user, group].map(|id| (id != UNCHANGED).then_some(id));
        Ok(set_owner(guest, at, user, group).await?)
    });
    function!(linker, MODULE => "path_access", |guest, memory, path: u32, length: u32, wanted: u32| {
        let at = locate(guest, read_path(memory, path, length)?, PathFlags::SYMLINK_FOLLOW);
        Ok(access(guest, at, wanted).await?)
    });
    linker.func_wrap(MODULE, "set_umask", |mut caller: wasmtime::Caller<'_, G>, mask: u32| {
        caller.data_mut().fs().files.umask = Some(mask);
    })?;
    Ok(())
}

fn lookup(follows: bool) -> PathFlags {
    if follows { PathFlags::SYMLINK_FOLLOW } else { PathFlags::empty() }
}

/// Returns a path from the container's root.
fn locate(guest: &FsState<'_>, mut path: OsString, lookup: PathFlags) -> At {
    if path.as_bytes().starts_with(b"/") {
        path = [".".into(), path].into_iter().collect();
    }
    At { dir: guest.files.view.dirs[0].dir.clone(), route: Route::root(), path, lookup }
}

/// Separates the error numbers that a component receives from traps.
fn with_errno<T>(result: FsResult<T>) -> wasmtime::Result<(Result<T, u16>,)> {
    match result {
        Ok(value) => Ok((Ok(value),)),
        Err(error) => Ok((Err(errno(Err(Error::from(error)))? as u16),)),
    }
}
