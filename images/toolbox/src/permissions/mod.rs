//! The modes and owners of files. WASI has none, so the Wasm builds use the node's interface `husk:files`.

#[cfg_attr(target_env = "p2", path = "component.rs")]
#[cfg_attr(target_env = "p1", path = "core_module.rs")]
#[cfg_attr(not(target_os = "wasi"), path = "native.rs")]
mod sys;

use std::cell::Cell;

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
