//! Memory accounting for directory listings. wasmtime-wasi reads a whole directory into memory, and a guest can make a
//! directory arbitrarily large, so the listing is charged before it is read (RES-04).

use wasmtime::component::Resource;
use wasmtime::{AsContextMut as _, Caller, StoreContextMut};
use wasmtime_wasi::filesystem::WasiFilesystemView as _;
use wasmtime_wasi::p1::wasi_snapshot_preview1::{self as p1, WasiSnapshotPreview1 as _};
use wasmtime_wasi::p2::bindings::filesystem::types::{Descriptor, HostDescriptor as _};
use wiggle::GuestMemory;

use crate::guest::{Guest, memory_of};

/// Estimated bytes of memory per byte of the directory's size. On disk an entry is little more than its name; in memory
/// it is a string and its allocation.
const PER_BYTE: u64 = 4;

/// Overrides wasmtime-wasi's `read-directory`.
pub(crate) fn add_to_components(linker: &mut wasmtime::component::Linker<Guest>) -> wasmtime::Result<()> {
    linker.instance(&crate::wasi::interface("filesystem/types"))?.func_wrap_async(
        "[method]descriptor.read-directory",
        |mut store: StoreContextMut<'_, Guest>, (dir,): (Resource<Descriptor>,)| {
            Box::new(async move {
                let Guest { wasi, buffers, .. } = store.data_mut();
                let size = wasi.filesystem().stat(Resource::new_borrow(dir.rep())).await.map_or(0, |stat| stat.size);
                let charge = buffers.reserve(size.saturating_mul(PER_BYTE))?;
                Ok((match wasi.filesystem().read_directory(dir).await {
                    Ok(listing) => {
                        buffers.hold_listing_charge(listing.rep(), charge);
                        Ok(listing)
                    }
                    Err(error) => Err(error.downcast()?),
                },))
            })
        },
    )
}

/// Overrides wasmtime-wasi's `fd_readdir`, whose listing is freed when the call returns.
pub(crate) fn add_to_modules(linker: &mut wasmtime::Linker<Guest>) -> wasmtime::Result<()> {
    linker.func_wrap_async(
        "wasi_snapshot_preview1",
        "fd_readdir",
        |mut caller: Caller<'_, Guest>, (fd, buffer, length, cookie, used): (i32, i32, i32, i64, i32)| {
            Box::new(async move {
                let fuel = caller.as_context_mut().hostcall_fuel();
                let (memory, Guest { wasi, buffers, .. }) = memory_of(&mut caller)?.data_and_store_mut(&mut caller);
                let mut memory = GuestMemory::Unshared(memory);
                wasi.set_hostcall_fuel(fuel);
                let stat = wasi.fd_filestat_get(&mut memory, fd.into()).await.ok();
                let dir = stat.filter(|stat| stat.filetype == wasmtime_wasi::p1::types::Filetype::Directory);
                let _charge = buffers.reserve(dir.map_or(0, |stat| stat.size).saturating_mul(PER_BYTE))?;
                p1::fd_readdir(wasi, &mut memory, fd, buffer, length, cookie, used).await
            })
        },
    )?;
    Ok(())
}
