//! Arguments and environment, with and without `std`.

use alloc::string::String;
use alloc::vec::Vec;

/// `command` and `args` of the container; the first is the program's own name.
pub fn args() -> Vec<String> {
    crate::sys::system::args()
}

/// One of its `env`.
pub fn var(name: &str) -> Option<String> {
    crate::sys::system::var(name)
}
