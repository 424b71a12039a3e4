//! Command-line arguments and environment variables, with or without `std`.

use alloc::string::String;
use alloc::vec::Vec;

/// Returns the container's `command` followed by its `args`. The first element is the program name.
pub fn args() -> Vec<String> {
    crate::sys::system::args()
}

/// Returns the value of the environment variable `name`, or `None` if it is not set.
pub fn var(name: &str) -> Option<String> {
    crate::sys::system::var(name)
}
