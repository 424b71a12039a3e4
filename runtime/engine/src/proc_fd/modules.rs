//! `/proc/1/fd/1` and `/proc/1/fd/2` for core modules (WASI preview 1). A descriptor for either path refers to a
//! placeholder file, and writes to it go to the container's log.

use std::collections::HashSet;
use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use wasmtime::{AsContextMut as _, Caller, Linker};
use wasmtime_wasi::filesystem::{Descriptor, Dir, File};
use wasmtime_wasi::p1::WasiP1Ctx;
use wasmtime_wasi::p1::types::{Ciovec, Errno, Error, Fd, Fdflags, Filestat, Filetype, Lookupflags, Oflags, Rights};
use wasmtime_wasi::p1::wasi_snapshot_preview1::{self as p1, WasiSnapshotPreview1 as _};
use wasmtime_wasi::p2::FsError;
use wasmtime_wasi::{FsPerms, OpenMode, WasiView as _};
use wiggle::{GuestMemory, GuestPtr};

use super::{STREAMS, may_match, stream_at};
use crate::guest::{Guest, memory_of};
use crate::log::Stream;
use crate::{quota, scheduler};

const MODULE: &str = "wasi_snapshot_preview1";
/// Maximum length of a path that is compared with `/proc/1/fd/1` and `/proc/1/fd/2`, in bytes.
const MAX_PATH: u32 = 256;
/// Maximum number of buffers in one write, as on Linux.
const IOV_MAX: u32 = 1024;
/// Number of bytes that are written between two checks of the log's rate limit.
const CHUNK: usize = 4096;

/// The arguments of `path_open`.
pub(crate) type PathOpen = (i32, i32, i32, i32, i32, i64, i64, i32, i32);

/// Wraps `path_open`, `path_filestat_get` and `fd_write`.
pub(crate) fn add_to_modules(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    linker.func_wrap_async(MODULE, "path_open", |mut caller: Caller<'_, Guest>, arguments: PathOpen| {
        Box::new(async move {
            let (dir, _, path, length, how, rights, _, flags, result) = arguments;
            let (mut memory, guest) = enter(&mut caller)?;
            let Some(stream) = resolve(&mut guest.wasi, &memory, dir, path, length) else {
                return quota::modules::path_open(guest, &mut memory, arguments).await;
            };
            let writes = Rights::from_bits_truncate(rights as u64).contains(Rights::FD_WRITE);
            if !writes || Oflags::from_bits_truncate(how as u16).intersects(Oflags::DIRECTORY | Oflags::EXCL) {
                return Ok(Errno::Acces as i32);
            }
            let opened = open(guest, dir.into(), stream, Fdflags::from_bits_truncate(flags as u16)).await;
            errno(opened.and_then(|fd| Ok(memory.write(GuestPtr::new(result as u32), fd)?)))
        })
    })?;
    linker.func_wrap_async(
        MODULE,
        "path_filestat_get",
        |mut caller: Caller<'_, Guest>, (dir, lookup, path, length, result): (i32, i32, i32, i32, i32)| {
            Box::new(async move {
                let (mut memory, guest) = enter(&mut caller)?;
                let Some(stream) = resolve(&mut guest.wasi, &memory, dir, path, length) else {
                    return p1::path_filestat_get(&mut guest.wasi, &mut memory, dir, lookup, path, length, result)
                        .await;
                };
                let (ino, filetype) = (stream as u64 + 1, Filetype::Unknown);
                let stat = Filestat { dev: 0, ino, filetype, nlink: 1, size: 0, atim: 0, mtim: 0, ctim: 0 };
                errno(memory.write(GuestPtr::new(result as u32), stat).map_err(Error::from))
            })
        },
    )?;
    linker.func_wrap_async(
        MODULE,
        "fd_write",
        |mut caller: Caller<'_, Guest>, (fd, buffers, count, result): (i32, i32, i32, i32)| {
            Box::new(async move {
                let (mut memory, guest) = enter(&mut caller)?;
                let Some(stream) = stream_of(guest, fd.into()).await else {
                    return quota::modules::fd_write(guest, &mut memory, (fd, buffers, count, result)).await;
                };
                let written = write(guest, &memory, stream, GuestPtr::new((buffers as u32, count as u32))).await;
                errno(written.and_then(|bytes| Ok(memory.write(GuestPtr::new(result as u32), bytes)?)))
            })
        },
    )?;
    Ok(())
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

/// Returns the stream that a path in the guest's memory names, if `dir` is a preopened directory.
fn resolve(wasi: &mut WasiP1Ctx, memory: &GuestMemory<'_>, dir: i32, path: i32, length: i32) -> Option<Stream> {
    let length = Some(length as u32).filter(|length| *length <= MAX_PATH)?;
    let path =
        memory.as_cow_str(GuestPtr::new((path as u32, length))).ok().filter(|path| may_match(path.as_bytes()))?;
    let mut name = [0; MAX_PATH as usize];
    wasi.fd_prestat_dir_name(&mut GuestMemory::Unshared(&mut name), dir.into(), GuestPtr::new(0), MAX_PATH).ok()?;
    stream_at(str::from_utf8(&name).ok()?.trim_end_matches('\0'), &path)
}

/// Returns a new descriptor for the placeholder of `stream`.
async fn open(guest: &mut Guest, dir: Fd, stream: Stream, flags: Fdflags) -> Result<Fd, Error> {
    let placeholder = guest.proc_fds.placeholder(stream).map_err(FsError::from)?;
    let wasi = &mut guest.wasi;
    let already_open: HashSet<_> = files(wasi).map(|file| address(file)).collect();
    let fd = open_null(wasi, dir, flags & (Fdflags::APPEND | Fdflags::NONBLOCK)).await?;
    if let Some(file) = files(wasi).find(|file| !already_open.contains(&address(file))) {
        *file = placeholder;
    }
    guest.proc_fds.inodes[stream as usize] = Some(inode(wasi, fd).await?);
    Ok(fd)
}

/// Opens the host's `/dev/null` read-only.
///
/// The table of descriptors is private to wasmtime-wasi, and only `path_open` adds to it. For this one call, during
/// which the guest does not run, the guest's directories therefore refer to `/dev`.
async fn open_null(wasi: &mut WasiP1Ctx, dir: Fd, flags: Fdflags) -> Result<Fd, Error> {
    let dev = Dir::new(std::fs::File::open("/dev").map_err(FsError::from)?, FsPerms::ReadOnly, OpenMode::READ, true);
    let originals: Vec<Dir> = dirs(wasi).map(|dir| mem::replace(dir, dev.clone())).collect();
    let mut name = *b"null";
    let path = GuestPtr::new((0, name.len() as u32));
    let (lookup, how, rights) = (Lookupflags::empty(), Oflags::empty(), Rights::FD_READ);
    let opened =
        wasi.path_open(&mut GuestMemory::Unshared(&mut name), dir, lookup, path, how, rights, rights, flags).await;
    dirs(wasi).zip(originals).for_each(|(dir, original)| *dir = original);
    opened
}

fn descriptors(wasi: &mut WasiP1Ctx) -> impl Iterator<Item = &mut Descriptor> {
    wasi.ctx().table.iter_mut().filter_map(|entry| entry.downcast_mut())
}

fn dirs(wasi: &mut WasiP1Ctx) -> impl Iterator<Item = &mut Dir> {
    descriptors(wasi).filter_map(|descriptor| match descriptor {
        Descriptor::Dir(dir) => Some(dir),
        Descriptor::File(_) => None,
    })
}

fn files(wasi: &mut WasiP1Ctx) -> impl Iterator<Item = &mut File> {
    descriptors(wasi).filter_map(|descriptor| match descriptor {
        Descriptor::File(file) => Some(file),
        Descriptor::Dir(_) => None,
    })
}

/// Returns a number that identifies an open file.
fn address(file: &File) -> usize {
    Arc::as_ptr(&file.file).addr()
}

async fn inode(wasi: &mut WasiP1Ctx, fd: Fd) -> Result<u64, Error> {
    Ok(wasi.fd_filestat_get(&mut GuestMemory::Unshared(&mut []), fd).await?.ino)
}

/// Returns the stream whose placeholder `fd` refers to. Unlike the number of a descriptor, the inode survives
/// `fd_renumber`.
async fn stream_of(guest: &mut Guest, fd: Fd) -> Option<Stream> {
    let inodes = Some(guest.proc_fds.inodes).filter(|inodes| *inodes != [None; 2])?;
    let inode = inode(&mut guest.wasi, fd).await.ok()?;
    STREAMS.into_iter().find(|stream| inodes[*stream as usize] == Some(inode))
}

/// Writes the first buffer that is not empty, as wasmtime-wasi does for stdout, and returns its length.
async fn write(
    guest: &mut Guest,
    memory: &GuestMemory<'_>,
    stream: Stream,
    buffers: GuestPtr<[Ciovec]>,
) -> Result<u32, Error> {
    if buffers.len() > IOV_MAX {
        return Err(Errno::Inval.into());
    }
    for buffer in buffers.iter() {
        let Ciovec { buf, buf_len } = memory.read(buffer?)?;
        if buf_len == 0 {
            continue;
        }
        let mut writer = guest.proc_fds.writer(stream);
        for chunk in memory.as_cow(buf.as_array(buf_len))?.chunks(CHUNK) {
            writer.blocking_write_and_flush(Bytes::copy_from_slice(chunk)).await?;
            scheduler::yield_if_quantum_expired().await;
        }
        return Ok(buf_len);
    }
    Ok(0)
}
