//! `/proc/1/fd/1` and `/proc/1/fd/2` for components (WASI preview 2). A descriptor for either path refers to a
//! placeholder file, and writes to it go to the container's log.

use std::sync::Arc;

use wasmtime::StoreContextMut;
use wasmtime::component::{Linker, Resource};
use wasmtime_wasi::filesystem::{Descriptor, WasiFilesystemView as _};
use wasmtime_wasi::p2::bindings::filesystem::preopens;
use wasmtime_wasi::p2::bindings::filesystem::types::{
    DescriptorFlags, DescriptorStat, DescriptorType, ErrorCode, HostDescriptor as _, MetadataHashValue, OpenFlags,
    PathFlags,
};
use wasmtime_wasi::p2::{DynOutputStream, FsResult};

use super::{STREAMS, may_match, stream_at};
use crate::guest::Guest;
use crate::log::Stream;
use crate::quota::components::{open_at, write_stream};

type Store<'a> = StoreContextMut<'a, Guest>;
type Fd = Resource<Descriptor>;

/// Wraps the functions of `wasi:filesystem` that open, stat and write a file.
pub(crate) fn add_to_components(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    let mut types = linker.instance(&crate::wasi::interface("filesystem/types"))?;
    types.func_wrap_async(
        "[method]descriptor.open-at",
        |mut store: Store<'_>, (dir, lookup, path, how, flags): (Fd, PathFlags, String, OpenFlags, DescriptorFlags)| {
            Box::new(async move {
                let guest = store.data_mut();
                to_guest(match resolve(guest, &dir, &path)? {
                    Some(stream) => open(guest, stream, how, flags),
                    None => open_at(guest, dir, lookup, path, how, flags).await,
                })
            })
        },
    )?;
    types.func_wrap_async(
        "[method]descriptor.stat-at",
        |mut store: Store<'_>, (dir, lookup, path): (Fd, PathFlags, String)| {
            Box::new(async move {
                let guest = store.data_mut();
                to_guest(match resolve(guest, &dir, &path)? {
                    Some(_) => Ok(DescriptorStat {
                        type_: DescriptorType::Unknown,
                        link_count: 1,
                        size: 0,
                        data_access_timestamp: None,
                        data_modification_timestamp: None,
                        status_change_timestamp: None,
                    }),
                    None => guest.wasi.filesystem().stat_at(dir, lookup, path).await,
                })
            })
        },
    )?;
    // C libraries take the inode number for `stat` from this call.
    types.func_wrap_async(
        "[method]descriptor.metadata-hash-at",
        |mut store: Store<'_>, (dir, lookup, path): (Fd, PathFlags, String)| {
            Box::new(async move {
                let guest = store.data_mut();
                to_guest(match resolve(guest, &dir, &path)? {
                    Some(stream) => Ok(MetadataHashValue { lower: stream as u64 + 1, upper: 0 }),
                    None => guest.wasi.filesystem().metadata_hash_at(dir, lookup, path).await,
                })
            })
        },
    )?;
    types.func_wrap("[method]descriptor.write-via-stream", |mut store: Store<'_>, (file, offset): (Fd, u64)| {
        let guest = store.data_mut();
        to_guest(log_writer(guest, &file).unwrap_or_else(|| write_stream(guest, file, Some(offset))))
    })?;
    types.func_wrap("[method]descriptor.append-via-stream", |mut store: Store<'_>, (file,): (Fd,)| {
        let guest = store.data_mut();
        to_guest(log_writer(guest, &file).unwrap_or_else(|| write_stream(guest, file, None)))
    })
}

/// Separates the error codes that the guest receives from traps.
fn to_guest<T>(result: FsResult<T>) -> wasmtime::Result<(Result<T, ErrorCode>,)> {
    Ok((match result {
        Ok(value) => Ok(value),
        Err(error) => Err(error.downcast()?),
    },))
}

/// Returns the stream that `path` names, if `dir` is a preopened directory.
fn resolve(guest: &mut Guest, dir: &Fd, path: &str) -> wasmtime::Result<Option<Stream>> {
    if !may_match(path.as_bytes()) {
        return Ok(None);
    }
    let mut filesystem = guest.wasi.filesystem();
    let Descriptor::Dir(dir) = filesystem.table.get(dir)?.clone() else { return Ok(None) };
    let mut stream = None;
    for (preopen, name) in preopens::Host::get_directories(&mut filesystem)? {
        if matches!(filesystem.table.delete(preopen)?, Descriptor::Dir(preopen) if Arc::ptr_eq(&preopen.dir, &dir.dir))
        {
            stream = stream_at(&name, path);
        }
    }
    Ok(stream)
}

fn open(guest: &mut Guest, stream: Stream, how: OpenFlags, flags: DescriptorFlags) -> FsResult<Fd> {
    if !flags.contains(DescriptorFlags::WRITE) || how.intersects(OpenFlags::DIRECTORY | OpenFlags::EXCLUSIVE) {
        return Err(ErrorCode::Access.into());
    }
    let file = guest.proc_fds.placeholder(stream)?;
    Ok(guest.wasi.filesystem().table.push(Descriptor::File(file))?)
}

/// Returns a new stream to the log if `file` is a placeholder.
fn log_writer(guest: &mut Guest, file: &Fd) -> Option<FsResult<Resource<DynOutputStream>>> {
    let table = guest.wasi.filesystem().table;
    let Ok(Descriptor::File(file)) = table.get(file) else { return None };
    let stream = STREAMS.into_iter().find(|stream| {
        let placeholder = guest.proc_fds.placeholders[*stream as usize].as_ref();
        placeholder.is_some_and(|placeholder| Arc::ptr_eq(&placeholder.file, &file.file))
    })?;
    Some(table.push(guest.proc_fds.writer(stream)).map_err(Into::into))
}
