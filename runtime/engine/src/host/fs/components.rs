//! The file system calls of components (WASI preview 2).

use wasmtime::StoreContextMut;
use wasmtime::component::{Linker, LinkerInstance, Resource};
use wasmtime_wasi::cli::WasiCliView as _;
use wasmtime_wasi::filesystem::{Descriptor, Dir, WasiFilesystemView as _};
use wasmtime_wasi::p2::bindings::cli::stdin::Host as _;
use wasmtime_wasi::p2::bindings::filesystem::types::{
    DescriptorFlags, DescriptorType, DirectoryEntry, DirectoryEntryStream, ErrorCode, HostDescriptor as _,
    HostDirectoryEntryStream as _, NewTimestamp, OpenFlags, PathFlags,
};
use wasmtime_wasi::p2::{DynInputStream, DynOutputStream, FsError, FsResult};

use super::listing;
use super::operations::{self, At};
use super::overlay::Intent;
use super::streams::Stream;
use crate::host::fs::quota::components::{call, to_guest, write_stream};
use crate::host::fs::{FsState, FsView};
use crate::host::peripherals::poll_file;

type Store<'a, G> = StoreContextMut<'a, G>;
type Fd = Resource<Descriptor>;

/// Defines a method of `descriptor` whose body is asynchronous and returns an [`FsResult`].
macro_rules! method {
    ($types:ident, $name:literal, |$guest:ident, $($argument:ident: $type:ty),*| $body:expr) => {
        $types.func_wrap_async(
            concat!("[method]descriptor.", $name),
            |mut store: Store<'_, G>, ($($argument,)*): ($($type,)*)| call(async move {
                let $guest = &mut store.data_mut().fs();
                $body
            }),
        )?
    };
}

/// Replaces the functions of `wasi:filesystem` that take a path, list a directory or create a stream.
pub(crate) fn add_to_components<G: FsView>(linker: &mut Linker<G>) -> wasmtime::Result<()> {
    let mut types = linker.instance(&crate::host::abi::interface("filesystem/types"))?;
    add_queries(&mut types)?;
    add_changes(&mut types)?;
    add_listings(&mut types)?;
    add_streams(&mut types)
}

fn add_queries<G: FsView>(types: &mut LinkerInstance<'_, G>) -> wasmtime::Result<()> {
    method!(types, "open-at", |guest,
                               dir: Fd,
                               lookup: PathFlags,
                               path: String,
                               how: OpenFlags,
                               flags: DescriptorFlags| {
        let at = locate(guest, &dir, lookup, path)?;
        let opened = operations::open(guest, at, how, flags).await?;
        Ok(guest.wasi.filesystem().table.push(opened)?)
    });
    method!(types, "stat-at", |guest, dir: Fd, lookup: PathFlags, path: String| {
        let at = locate(guest, &dir, lookup, path)?;
        let target = operations::resolve(guest, at, Intent::Read).await?;
        operations::stat(guest, &target, PathFlags::empty(), lookup).await
    });
    method!(types, "metadata-hash-at", |guest, dir: Fd, lookup: PathFlags, path: String| {
        let at = locate(guest, &dir, lookup, path)?;
        let target = operations::resolve(guest, at, Intent::Read).await?;
        operations::hash(guest, &target, lookup).await
    });
    method!(types, "readlink-at", |guest, dir: Fd, path: String| {
        let at = locate(guest, &dir, PathFlags::empty(), path)?;
        operations::read_link(guest, at).await
    });
    Ok(())
}

fn add_changes<G: FsView>(types: &mut LinkerInstance<'_, G>) -> wasmtime::Result<()> {
    method!(types, "set-times-at", |guest,
                                    dir: Fd,
                                    lookup: PathFlags,
                                    path: String,
                                    read: NewTimestamp,
                                    written: NewTimestamp| {
        let at = locate(guest, &dir, lookup, path)?;
        operations::set_times(guest, at, read, written).await
    });
    method!(types, "set-times", |guest, fd: Fd, read: NewTimestamp, written: NewTimestamp| {
        let mut filesystem = guest.wasi.filesystem();
        match filesystem.get_type(Resource::new_borrow(fd.rep())).await? {
            // The times of a device belong to the host.
            DescriptorType::CharacterDevice => Ok(()),
            _ => filesystem.set_times(fd, read, written).await,
        }
    });
    method!(types, "create-directory-at", |guest, dir: Fd, path: String| {
        let at = locate(guest, &dir, PathFlags::empty(), path)?;
        operations::create_directory(guest, at).await
    });
    method!(types, "symlink-at", |guest, dir: Fd, target: String, path: String| {
        let at = locate(guest, &dir, PathFlags::empty(), path)?;
        operations::symlink(guest, target, at).await
    });
    method!(types, "unlink-file-at", |guest, dir: Fd, path: String| {
        let at = locate(guest, &dir, PathFlags::empty(), path)?;
        operations::remove(guest, at, Intent::RemoveFile).await
    });
    method!(types, "remove-directory-at", |guest, dir: Fd, path: String| {
        let at = locate(guest, &dir, PathFlags::empty(), path)?;
        operations::remove(guest, at, Intent::RemoveDirectory).await
    });
    method!(types, "link-at", |guest, from: Fd, lookup: PathFlags, old: String, to: Fd, new: String| {
        let from = locate(guest, &from, lookup, old)?;
        let to = locate(guest, &to, PathFlags::empty(), new)?;
        operations::link(guest, from, to).await
    });
    method!(types, "rename-at", |guest, from: Fd, old: String, to: Fd, new: String| {
        let from = locate(guest, &from, PathFlags::empty(), old)?;
        let to = locate(guest, &to, PathFlags::empty(), new)?;
        operations::rename(guest, from, to).await
    });
    Ok(())
}

fn add_listings<G: FsView>(types: &mut LinkerInstance<'_, G>) -> wasmtime::Result<()> {
    method!(types, "read-directory", |guest, fd: Fd| {
        let dir = directory(guest, &fd)?;
        let (charge, entries) = listing::prepare(guest, &dir).await?;
        // Only wasmtime-wasi can create the handle, so it lists a routed directory too.
        let mut filesystem = guest.wasi.filesystem();
        let stream = filesystem.read_directory(fd).await?;
        guest.files.listings.retain(|handle, _| {
            let is_open = filesystem.table.get_any_mut(*handle).is_ok_and(|entry| entry.is::<DirectoryEntryStream>());
            is_open && *handle != stream.rep()
        });
        guest.files.listings.extend(entries.map(|entries| (stream.rep(), entries.into_iter())));
        guest.buffers.hold_listing_charge(stream.rep(), charge);
        Ok(stream)
    });
    types.func_wrap_async(
        "[method]directory-entry-stream.read-directory-entry",
        |mut store: Store<'_, G>, (stream,): (Resource<DirectoryEntryStream>,)| {
            call(async move {
                let guest = &mut store.data_mut().fs();
                match guest.files.listings.get_mut(&stream.rep()) {
                    Some(rest) => Ok(rest.next().map(|entry| DirectoryEntry { type_: entry.kind, name: entry.name })),
                    None => guest.wasi.filesystem().read_directory_entry(stream).await,
                }
            })
        },
    )
}

fn add_streams<G: FsView>(types: &mut LinkerInstance<'_, G>) -> wasmtime::Result<()> {
    types.func_wrap("[method]descriptor.read-via-stream", |mut store: Store<'_, G>, (file, offset): (Fd, u64)| {
        to_guest(reader(&mut store.data_mut().fs(), file, offset))
    })?;
    types.func_wrap("[method]descriptor.write-via-stream", |mut store: Store<'_, G>, (file, offset): (Fd, u64)| {
        to_guest(writer(&mut store.data_mut().fs(), file, Some(offset)))
    })?;
    types.func_wrap("[method]descriptor.append-via-stream", |mut store: Store<'_, G>, (file,): (Fd,)| {
        to_guest(writer(&mut store.data_mut().fs(), file, None))
    })
}

pub(super) fn directory(guest: &mut FsState<'_>, fd: &Fd) -> FsResult<Dir> {
    match guest.wasi.filesystem().table.get(fd)? {
        Descriptor::Dir(dir) => Ok(dir.clone()),
        Descriptor::File(_) => Err(ErrorCode::NotDirectory.into()),
    }
}

/// Combines the arguments that specify a path.
pub(super) fn locate(guest: &mut FsState<'_>, dir: &Fd, lookup: PathFlags, path: String) -> FsResult<At> {
    Ok(At { dir: directory(guest, dir)?, path, lookup })
}

/// Returns the stream for which a descriptor is the placeholder.
fn stream(guest: &mut FsState<'_>, fd: &Fd) -> Option<Stream> {
    match guest.wasi.filesystem().table.get(fd) {
        Ok(Descriptor::File(file)) => guest.files.streams.find(file),
        _ => None,
    }
}

/// Performs `read-via-stream`.
pub(super) fn reader(guest: &mut FsState<'_>, file: Fd, offset: u64) -> FsResult<Resource<DynInputStream>> {
    match stream(guest, &file) {
        Some(Stream::Stdin) => guest.wasi.cli().get_stdin().map_err(FsError::trap),
        Some(Stream::Peripheral(index)) => {
            let stream = poll_file::stream(guest.devices, index).ok_or(ErrorCode::NoDevice)?;
            Ok(guest.wasi.filesystem().table.push(stream)?)
        }
        _ => guest.wasi.filesystem().read_via_stream(file, offset),
    }
}

/// Performs `write-via-stream` or, without an offset, `append-via-stream`.
pub(super) fn writer(guest: &mut FsState<'_>, file: Fd, offset: Option<u64>) -> FsResult<Resource<DynOutputStream>> {
    match stream(guest, &file).and_then(|stream| guest.files.streams.writer(stream)) {
        Some(writer) => Ok(guest.wasi.filesystem().table.push(writer)?),
        None => write_stream(guest, file, offset),
    }
}
