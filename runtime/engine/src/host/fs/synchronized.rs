//! Synchronized writes: `O_SYNC`, `O_DSYNC` and `O_RSYNC`.
//!
//! wasmtime-wasi rejects these flags, and `fcntl` cannot add them to an open file. The file is therefore opened without
//! them and then reopened, after which the kernel syncs every kind of write. All three become `O_SYNC`, the strongest.

use std::os::fd::AsRawFd as _;
use std::sync::Arc;

use rustix::fs::{FileType, Mode, OFlags};
use wasmtime_wasi::filesystem::File;
use wasmtime_wasi::p2::FsResult;
use wasmtime_wasi::p2::bindings::filesystem::types::DescriptorFlags;
use wasmtime_wasi::runtime::spawn_blocking;

use super::operations::to_error;

/// Returns the flags that request synchronized writes.
pub(super) fn flags() -> DescriptorFlags {
    DescriptorFlags::FILE_INTEGRITY_SYNC | DescriptorFlags::DATA_INTEGRITY_SYNC | DescriptorFlags::REQUESTED_WRITE_SYNC
}

/// Reopens a file with `O_SYNC`. Pipes and character devices have nothing to sync, and stay as they are.
pub(super) async fn reopen(file: &mut File) -> FsResult<()> {
    let host = file.file.clone();
    let reopen = move || -> rustix::io::Result<_> {
        let kind = FileType::from_raw_mode(rustix::fs::fstat(&host)?.st_mode);
        if !matches!(kind, FileType::RegularFile | FileType::BlockDevice) {
            return Ok(host);
        }

        let flags = (rustix::fs::fcntl_getfl(&host)? & OFlags::RWMODE) | OFlags::SYNC | OFlags::CLOEXEC;
        let reopened = rustix::fs::open(format!("/proc/self/fd/{}", host.as_raw_fd()), flags, Mode::empty())?;
        Ok(Arc::new(reopened.into()))
    };
    file.file = spawn_blocking(reopen).await.map_err(to_error)?;
    Ok(())
}
