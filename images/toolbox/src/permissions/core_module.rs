//! The imports of a core module.

use std::io;
use std::path::Path;

use super::Attributes;

/// The ID that leaves a user or a group unchanged.
const UNCHANGED: u32 = u32::MAX;

mod node {
    #[link(wasm_import_module = "husk:files")]
    unsafe extern "C" {
        #[link_name = "path_get_permissions"]
        pub(super) fn get(path: *const u8, length: usize, follow: u32, result: *mut super::Attributes) -> i32;
        #[link_name = "path_set_mode"]
        pub(super) fn set_mode(path: *const u8, length: usize, mode: u32) -> i32;
        #[link_name = "path_set_owner"]
        pub(super) fn set_owner(path: *const u8, length: usize, follow: u32, user: u32, group: u32) -> i32;
        #[link_name = "path_access"]
        pub(super) fn access(path: *const u8, length: usize, wanted: u32) -> i32;
        pub(super) safe fn set_umask(mask: u32);
    }
}

/// Calls a function with the address and the length of a path, and converts its error number.
fn call(path: &Path, function: impl FnOnce(*const u8, usize) -> i32) -> io::Result<()> {
    let path = path.as_os_str().as_encoded_bytes();
    match function(path.as_ptr(), path.len()) {
        0 => Ok(()),
        errno => Err(io::Error::from_raw_os_error(errno)),
    }
}

pub(crate) fn get(path: &Path, follows: bool) -> io::Result<Attributes> {
    let mut result = Attributes { mode: 0, user: 0, group: 0 };
    // SAFETY: The node reads the path, and writes three words to the result.
    call(path, |path, length| unsafe { node::get(path, length, follows.into(), &raw mut result) })?;
    Ok(result)
}

pub(crate) fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    // SAFETY: The node only reads the path.
    call(path, |path, length| unsafe { node::set_mode(path, length, mode) })
}

pub(crate) fn set_owner(path: &Path, follows: bool, user: Option<u32>, group: Option<u32>) -> io::Result<()> {
    let [user, group] = [user, group].map(|id| id.unwrap_or(UNCHANGED));
    // SAFETY: The node only reads the path.
    call(path, |path, length| unsafe { node::set_owner(path, length, follows.into(), user, group) })
}

pub(crate) fn access(path: &Path, wanted: u32) -> io::Result<()> {
    // SAFETY: The node only reads the path.
    call(path, |path, length| unsafe { node::access(path, length, wanted) })
}

pub(super) fn set_umask(mask: u32) {
    node::set_umask(mask);
}
