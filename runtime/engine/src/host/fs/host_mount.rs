//! Detection of a rename or a link between two mounts of the host. wasmtime-wasi reports that as `EIO`, but programs
//! fall back to copying only on `EXDEV`.

use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{AtFlags, Mode, OFlags, StatxFlags};
use wasmtime_wasi::filesystem::Dir;
use wasmtime_wasi::p2::FsResult;
use wasmtime_wasi::p2::bindings::filesystem::types::ErrorCode;
use wasmtime_wasi::runtime::spawn_blocking;

/// Replaces `EIO` with `EXDEV` if the two paths of an operation are on different mounts.
pub(super) async fn correct_error(result: FsResult<()>, paths: [(Dir, String); 2]) -> FsResult<()> {
    if !result.as_ref().is_err_and(|error| matches!(error.downcast_ref(), Some(ErrorCode::Io))) {
        return result;
    }
    match spawn_blocking(move || paths.map(|(dir, path)| mount_of_parent(&dir.dir, &path))).await {
        [Some(from), Some(to)] if from != to => Err(ErrorCode::CrossDevice.into()),
        _ => result,
    }
}

/// Returns the device and, from Linux 5.8, the mount ID of the directory that contains `path`.
fn mount_of_parent(dir: &File, path: &str) -> Option<(u64, Option<u64>)> {
    let parent = Path::new(".").join(Path::new(path).parent()?);
    let parent = rustix::fs::openat(dir, parent, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).ok()?;
    let extended = rustix::fs::statx(&parent, "", AtFlags::EMPTY_PATH, StatxFlags::MNT_ID).ok();
    Some((File::from(parent).metadata().ok()?.dev(), extended.map(|extended| extended.stx_mnt_id)))
}
