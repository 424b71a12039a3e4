//! The modes and owners of files. WASI has none, so the Wasm builds use the node's interface `husk:files`.

#[cfg_attr(target_env = "p2", path = "component.rs")]
#[cfg_attr(target_env = "p1", path = "core_module.rs")]
#[cfg_attr(not(target_os = "wasi"), path = "native.rs")]
mod sys;

use std::cell::Cell;
use std::io;
use std::path::Path;

pub(crate) use self::sys::{access, get, set_mode, set_owner};

/// The umask with which a container starts.
pub(crate) const DEFAULT_UMASK: u32 = 0o022;

/// The mode and the owner of a file.
#[derive(Clone, Copy)]
#[repr(C)]
pub(crate) struct Attributes {
    /// The mode without the type.
    pub(crate) mode: u32,
    pub(crate) user: u32,
    pub(crate) group: u32,
}

thread_local! {
    static UMASK: Cell<u32> = const { Cell::new(DEFAULT_UMASK) };
}

/// Sets the umask of the instance, which all shells and applets share.
pub(crate) fn set_umask(mask: u32) {
    if UMASK.replace(mask) != mask {
        sys::set_umask(mask);
    }
}

/// Gives a new file the owner and the group of its original, but keeps its owner if the caller would lose access.
///
/// User 0 of a pod with its own IDs can give a file away, but cannot override the file's mode afterwards.
pub(crate) fn preserve_owner(path: &Path, follows: bool, original: Attributes) -> io::Result<()> {
    let creator = get(path, follows)?.user;
    set_owner(path, follows, Some(original.user), Some(original.group))?;

    if follows && creator != original.user && access(path, if path.is_dir() { 0o7 } else { 0o6 }).is_err() {
        set_owner(path, follows, Some(creator), None)?;
    }
    Ok(())
}
