//! The system calls of the native build, which exists for tests.

use std::ffi::CString;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, lchown};
use std::path::Path;
use std::{fs, io};

use super::Attributes;

pub(crate) fn get(path: &Path, follows: bool) -> io::Result<Attributes> {
    let metadata = if follows { path.metadata() } else { path.symlink_metadata() }?;
    Ok(Attributes { mode: metadata.mode() & 0o7777, user: metadata.uid(), group: metadata.gid() })
}

pub(crate) fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    fs::set_permissions(path, fs::Permissions::from_mode(mode))
}

pub(crate) fn set_owner(path: &Path, follows: bool, user: Option<u32>, group: Option<u32>) -> io::Result<()> {
    if follows { chown(path, user, group) } else { lchown(path, user, group) }
}

pub(crate) fn access(path: &Path, wanted: u32) -> io::Result<()> {
    let path = CString::new(path.as_os_str().as_encoded_bytes())?;
    // SAFETY: The path is terminated.
    let result = unsafe { libc::access(path.as_ptr(), wanted.cast_signed()) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

pub(super) fn set_umask(mask: u32) {
    // SAFETY: The call has no preconditions.
    unsafe { libc::umask(mask as libc::mode_t) };
}
