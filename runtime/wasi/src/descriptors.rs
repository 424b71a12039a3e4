//! The part of `wasi:filesystem/types` that the engine takes unchanged from wasmtime-wasi.
//!
//! The generated `add_to_linker` would also link the code of all functions that the engine replaces.

use wasmtime::StoreContextMut;
use wasmtime::component::{Linker, Resource, ResourceType};
use wasmtime_wasi::filesystem::{Descriptor, WasiFilesystemView as _};
use wasmtime_wasi::p2::FsResult;
use wasmtime_wasi::p2::bindings::filesystem::types::{Advice, ErrorCode, Host as _, HostDescriptor};

use crate::guest::Guest;

type Store<'a> = StoreContextMut<'a, Guest>;
type Fd = Resource<Descriptor>;

macro_rules! forward {
    ($types:ident, $name:literal, $method:ident($($argument:ident: $type:ty),*)) => {
        $types.func_wrap_async(
            concat!("[method]descriptor.", $name),
            |mut store: Store<'_>, ($($argument,)*): ($($type,)*)| {
                Box::new(async move { to_guest(store.data_mut().filesystem().$method($($argument),*).await) })
            },
        )?
    };
}

pub(crate) fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    let mut types = linker.instance("wasi:filesystem/types@0.2.12")?;
    types.resource("descriptor", ResourceType::host::<Descriptor>(), |mut store, handle| {
        HostDescriptor::drop(&mut store.data_mut().filesystem(), Resource::new_own(handle))
    })?;

    forward!(types, "advise", advise(fd: Fd, offset: u64, length: u64, advice: Advice));
    forward!(types, "get-flags", get_flags(fd: Fd));
    forward!(types, "get-type", get_type(fd: Fd));
    forward!(types, "metadata-hash", metadata_hash(fd: Fd));
    forward!(types, "read", read(fd: Fd, length: u64, offset: u64));
    forward!(types, "stat", stat(fd: Fd));
    forward!(types, "sync", sync(fd: Fd));
    forward!(types, "sync-data", sync_data(fd: Fd));

    types.func_wrap_async("[method]descriptor.is-same-object", |mut store: Store<'_>, (one, other): (Fd, Fd)| {
        Box::new(async move { Ok((store.data_mut().filesystem().is_same_object(one, other).await?,)) })
    })?;
    types.func_wrap("filesystem-error-code", |mut store: Store<'_>, (error,): (Resource<wasmtime::Error>,)| {
        Ok((store.data_mut().filesystem().filesystem_error_code(error)?,))
    })
}

/// Separates the error codes that the guest receives from traps.
fn to_guest<T>(result: FsResult<T>) -> wasmtime::Result<(Result<T, ErrorCode>,)> {
    match result {
        Ok(value) => Ok((Ok(value),)),
        Err(error) => Ok((Err(error.downcast()?),)),
    }
}
