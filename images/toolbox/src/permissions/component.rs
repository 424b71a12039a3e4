//! The imports of a component.

use std::io;
use std::path::Path;

use super::Attributes;

#[allow(missing_docs)]
mod bindings {
    wit_bindgen::generate!({ path: "../../guest-sdk/wit/deps/files.wit" });
}

use bindings::husk::files::permissions as node;
pub(super) use node::set_umask;

fn error(errno: node::Errno) -> io::Error {
    io::Error::from_raw_os_error(errno.into())
}

pub(crate) fn get(path: &Path, follows: bool) -> io::Result<Attributes> {
    let node::Attributes { mode, user, group } = node::get(&path.to_string_lossy(), follows).map_err(error)?;
    Ok(Attributes { mode, user, group })
}

pub(crate) fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    node::set_mode(&path.to_string_lossy(), mode).map_err(error)
}

pub(crate) fn set_owner(path: &Path, follows: bool, user: Option<u32>, group: Option<u32>) -> io::Result<()> {
    node::set_owner(&path.to_string_lossy(), follows, user, group).map_err(error)
}

pub(crate) fn access(path: &Path, wanted: u32) -> io::Result<()> {
    node::access(&path.to_string_lossy(), wanted).map_err(error)
}
