//! The file system calls of core modules (WASI preview 1).

mod descriptors;
mod paths;
mod readdir;

use wasmtime::Linker;
use wasmtime_wasi::filesystem::Dir;
use wasmtime_wasi::p1::types::{Errno, Error, Filetype};
use wasmtime_wasi::p2::bindings::filesystem::types::DescriptorType;

pub(super) use self::paths::read_path;
pub(super) use self::readdir::Snapshot;
use super::Opened;
use crate::host::fs::{FsState, FsView};

/// Defines an asynchronous function whose body returns `Result<(), Error>`.
macro_rules! function {
    ($linker:ident, $name:literal, $($closure:tt)*) => {
        function!($linker, "wasi_snapshot_preview1" => $name, $($closure)*)
    };
    ($linker:ident, $module:expr => $name:literal, |$guest:ident, $memory:pat_param, $($argument:ident: $type:ty),*| $body:expr) => {
        $linker.func_wrap_async(
            $module,
            $name,
            |mut caller: wasmtime::Caller<'_, G>, ($($argument,)*): ($($type,)*)| Box::new(async move {
                let (mut memory, data) = $crate::host::abi::enter(&mut caller)?;
                let $guest = &mut data.fs();
                let $memory = &mut memory;
                $crate::host::fs::modules::errno(async { $body }.await)
            }),
        )?
    };
}
pub(super) use function;

/// Replaces the functions that take a path, list a directory, or may apply to a stream, and adds `husk:files`.
pub(crate) fn add_to_modules<G: FsView>(linker: &mut Linker<G>) -> wasmtime::Result<()> {
    super::permissions::add_to_modules(linker)?;
    paths::add_to_linker(linker)?;
    descriptors::add_to_linker(linker)
}

/// Separates the error numbers that the guest receives from traps.
pub(super) fn errno(result: Result<(), Error>) -> wasmtime::Result<i32> {
    Ok(result.map_or_else(Error::downcast, |()| Ok(Errno::Success))? as i32)
}

fn directory(guest: &FsState<'_>, fd: u32) -> Result<Dir, Error> {
    match guest.files.descriptors.get(&fd) {
        Some(Opened::Dir(dir)) => Ok(dir.clone()),
        _ => Err(Errno::Badf.into()),
    }
}

fn file_type(kind: DescriptorType) -> Filetype {
    kind.try_into().unwrap_or(Filetype::Unknown)
}
