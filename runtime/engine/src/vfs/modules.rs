//! The file system calls of core modules (WASI preview 1).

mod descriptors;
mod paths;
mod readdir;

use wasmtime::{AsContextMut as _, Caller, Linker};
use wasmtime_wasi::filesystem::Dir;
use wasmtime_wasi::p1::types::{Errno, Error, Filetype};
use wasmtime_wasi::p1::wasi_snapshot_preview1::WasiSnapshotPreview1 as _;
use wasmtime_wasi::p2::bindings::filesystem::types::DescriptorType;
use wiggle::GuestMemory;

pub(super) use self::readdir::Snapshot;
use super::Opened;
use crate::guest::{Guest, memory_of};

/// Defines an asynchronous function whose body returns `Result<(), Error>`.
macro_rules! function {
    ($linker:ident, $name:literal, |$guest:ident, $memory:pat_param, $($argument:ident: $type:ty),*| $body:expr) => {
        $linker.func_wrap_async(
            "wasi_snapshot_preview1",
            $name,
            |mut caller: wasmtime::Caller<'_, Guest>, ($($argument,)*): ($($type,)*)| Box::new(async move {
                let (mut memory, $guest) = super::enter(&mut caller)?;
                let $memory = &mut memory;
                super::errno(async { $body }.await)
            }),
        )?
    };
}
use function;

/// Replaces the functions that take a path, list a directory, or may apply to a stream.
pub(crate) fn add_to_modules(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    paths::add_to_linker(linker)?;
    descriptors::add_to_linker(linker)
}

/// Prepares a host call as wasmtime-wasi's own wrappers do, and returns the caller's memory and state.
pub(crate) fn enter<'a>(caller: &'a mut Caller<'_, Guest>) -> wasmtime::Result<(GuestMemory<'a>, &'a mut Guest)> {
    let fuel = caller.as_context_mut().hostcall_fuel();
    let (memory, guest) = memory_of(caller)?.data_and_store_mut(caller);
    guest.wasi.set_hostcall_fuel(fuel);
    Ok((GuestMemory::Unshared(memory), guest))
}

/// Separates the error numbers that the guest receives from traps.
fn errno(result: Result<(), Error>) -> wasmtime::Result<i32> {
    Ok(result.map_or_else(Error::downcast, |()| Ok(Errno::Success))? as i32)
}

fn directory(guest: &Guest, fd: u32) -> Result<Dir, Error> {
    match guest.files.descriptors.get(&fd) {
        Some(Opened::Dir(dir)) => Ok(dir.clone()),
        _ => Err(Errno::Badf.into()),
    }
}

fn file_type(kind: DescriptorType) -> Filetype {
    kind.try_into().unwrap_or(Filetype::Unknown)
}
