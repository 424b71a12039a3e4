//! The preview 1 functions that take a path.

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};

use wasmtime::Linker;
use wasmtime_wasi::p1::types::{Errno, Error, Fdflags, Filestat, Fstflags, Lookupflags, Oflags, Rights};
use wasmtime_wasi::p1::wasi_snapshot_preview1::WasiSnapshotPreview1 as _;
use wasmtime_wasi::p2::bindings::filesystem::types::{Datetime, DescriptorFlags, NewTimestamp, PathFlags};
use wiggle::{GuestMemory, GuestPtr};

use super::{descriptors, directory, file_type, function};
use crate::host::fs::intent::{At, Intent};
use crate::host::fs::metadata::Metadata;
use crate::host::fs::open::open;
use crate::host::fs::operations;
use crate::host::fs::walk::MAX_PATH;
use crate::host::fs::{FsState, FsView};

const NANOSECONDS: u64 = 1_000_000_000;

pub(super) fn add_to_linker<G: FsView>(linker: &mut Linker<G>) -> wasmtime::Result<()> {
    add_queries(linker)?;
    add_changes(linker)
}

fn add_queries<G: FsView>(linker: &mut Linker<G>) -> wasmtime::Result<()> {
    function!(linker, "path_open", |guest,
                                    memory,
                                    dir: u32,
                                    lookup: i32,
                                    path: u32,
                                    length: u32,
                                    how: i32,
                                    rights: i64,
                                    _inherited: i64,
                                    flags: i32,
                                    result: u32| {
        let (how, rights, flags) = (Oflags::try_from(how)?, Rights::try_from(rights)?, Fdflags::try_from(flags)?);
        if guest.wasi.fd_tell(memory, dir.into()).is_ok() {
            return Err(Errno::Notdir.into());
        }
        let at = locate(guest, memory, dir, path_flags(lookup)?, (path, length))?;
        let opened = open(guest, at, how.into(), descriptor_flags(rights, flags)).await?;
        let fd = descriptors::adopt(guest, dir, opened, flags).await?;
        Ok(memory.write(GuestPtr::new(result), fd)?)
    });
    function!(linker, "path_filestat_get", |guest,
                                            memory,
                                            dir: u32,
                                            lookup: i32,
                                            path: u32,
                                            length: u32,
                                            result: u32| {
        let at = locate(guest, memory, dir, path_flags(lookup)?, (path, length))?;
        let Metadata { stat, inode } = operations::stat(guest, at).await?;
        let time = |time: Option<Datetime>| time.map_or(Ok(0), nanoseconds);
        let stat = Filestat {
            dev: 1,
            ino: inode,
            filetype: file_type(stat.type_),
            nlink: stat.link_count,
            size: stat.size,
            atim: time(stat.data_access_timestamp)?,
            mtim: time(stat.data_modification_timestamp)?,
            ctim: time(stat.status_change_timestamp)?,
        };
        Ok(memory.write(GuestPtr::new(result), stat)?)
    });
    function!(linker, "path_readlink", |guest,
                                        memory,
                                        dir: u32,
                                        path: u32,
                                        length: u32,
                                        buffer: u32,
                                        room: u32,
                                        result: u32| {
        let at = locate(guest, memory, dir, PathFlags::empty(), (path, length))?;
        let target = operations::read_link(guest, at).await?;
        descriptors::write_truncated(memory, target.as_bytes(), (buffer, room), result)
    });
    Ok(())
}

fn add_changes<G: FsView>(linker: &mut Linker<G>) -> wasmtime::Result<()> {
    function!(linker, "path_filestat_set_times", |guest,
                                                  memory,
                                                  dir: u32,
                                                  lookup: i32,
                                                  path: u32,
                                                  length: u32,
                                                  read: u64,
                                                  written: u64,
                                                  flags: i32| {
        let flags = Fstflags::try_from(flags)?;
        let read = timestamp(read, flags.contains(Fstflags::ATIM), flags.contains(Fstflags::ATIM_NOW))?;
        let written = timestamp(written, flags.contains(Fstflags::MTIM), flags.contains(Fstflags::MTIM_NOW))?;
        let at = locate(guest, memory, dir, path_flags(lookup)?, (path, length))?;
        Ok(operations::set_times(guest, at, read, written).await?)
    });
    function!(linker, "path_create_directory", |guest, memory, dir: u32, path: u32, length: u32| {
        let at = locate(guest, memory, dir, PathFlags::empty(), (path, length))?;
        Ok(operations::create_directory(guest, at).await?)
    });
    function!(linker, "path_symlink", |guest,
                                       memory,
                                       target: u32,
                                       target_length: u32,
                                       dir: u32,
                                       path: u32,
                                       length: u32| {
        let at = locate(guest, memory, dir, PathFlags::empty(), (path, length))?;
        Ok(operations::symlink(guest, read_path(memory, target, target_length)?, at).await?)
    });
    function!(linker, "path_unlink_file", |guest, memory, dir: u32, path: u32, length: u32| {
        let at = locate(guest, memory, dir, PathFlags::empty(), (path, length))?;
        Ok(operations::remove(guest, at, Intent::RemoveFile).await?)
    });
    function!(linker, "path_remove_directory", |guest, memory, dir: u32, path: u32, length: u32| {
        let at = locate(guest, memory, dir, PathFlags::empty(), (path, length))?;
        Ok(operations::remove(guest, at, Intent::RemoveDirectory).await?)
    });
    function!(linker, "path_link", |guest,
                                    memory,
                                    from: u32,
                                    lookup: i32,
                                    old: u32,
                                    old_length: u32,
                                    to: u32,
                                    new: u32,
                                    new_length: u32| {
        let from = locate(guest, memory, from, path_flags(lookup)?, (old, old_length))?;
        let to = locate(guest, memory, to, PathFlags::empty(), (new, new_length))?;
        Ok(operations::link(guest, from, to).await?)
    });
    function!(linker, "path_rename", |guest,
                                      memory,
                                      from: u32,
                                      old: u32,
                                      old_length: u32,
                                      to: u32,
                                      new: u32,
                                      new_length: u32| {
        let from = locate(guest, memory, from, PathFlags::empty(), (old, old_length))?;
        let to = locate(guest, memory, to, PathFlags::empty(), (new, new_length))?;
        Ok(operations::rename(guest, from, to).await?)
    });
    Ok(())
}

/// Combines the arguments that specify a path.
fn locate(
    guest: &FsState<'_>,
    memory: &GuestMemory<'_>,
    dir: u32,
    lookup: PathFlags,
    (path, length): (u32, u32),
) -> Result<At, Error> {
    Ok(guest.files.at(directory(guest, dir)?, lookup, read_path(memory, path, length)?)?)
}

/// Copies a path out of the guest's memory. As on Linux, it need not be UTF-8.
pub(in crate::host::fs) fn read_path(memory: &GuestMemory<'_>, address: u32, length: u32) -> Result<OsString, Error> {
    if length as usize > MAX_PATH {
        return Err(Errno::Nametoolong.into());
    }
    Ok(OsString::from_vec(memory.to_vec(GuestPtr::<[u8]>::new((address, length)))?))
}

fn path_flags(lookup: i32) -> Result<PathFlags, Error> {
    Ok(Lookupflags::try_from(lookup)?.into())
}

fn descriptor_flags(rights: Rights, flags: Fdflags) -> DescriptorFlags {
    let all = [
        (rights.contains(Rights::FD_READ), DescriptorFlags::READ),
        (rights.contains(Rights::FD_WRITE), DescriptorFlags::WRITE),
        (flags.contains(Fdflags::SYNC), DescriptorFlags::FILE_INTEGRITY_SYNC),
        (flags.contains(Fdflags::DSYNC), DescriptorFlags::DATA_INTEGRITY_SYNC),
        (flags.contains(Fdflags::RSYNC), DescriptorFlags::REQUESTED_WRITE_SYNC),
    ];
    all.into_iter().filter(|(is_set, _)| *is_set).fold(DescriptorFlags::empty(), |flags, (_, flag)| flags | flag)
}

fn nanoseconds(time: Datetime) -> Result<u64, Errno> {
    time.try_into()
}

fn timestamp(time: u64, is_given: bool, is_now: bool) -> Result<NewTimestamp, Errno> {
    let (seconds, nanoseconds) = (time / NANOSECONDS, (time % NANOSECONDS) as u32);
    match (is_given, is_now) {
        (true, true) => Err(Errno::Inval),
        (true, false) => Ok(NewTimestamp::Timestamp(Datetime { seconds, nanoseconds })),
        (false, true) => Ok(NewTimestamp::Now),
        (false, false) => Ok(NewTimestamp::NoChange),
    }
}
