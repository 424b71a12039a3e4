//! Name resolution in a binary that links glibc statically.

use std::ffi::{c_char, c_int};

unsafe extern "C" {
    /// Overrides one database of `/etc/nsswitch.conf` for this process. Declared in glibc's `<nss.h>`.
    fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
}

/// Restricts host lookups to `/etc/hosts` and DNS, which are linked in.
///
/// Any other service in `/etc/nsswitch.conf`, such as `mdns4_minimal`, is a shared library built for the system's
/// glibc. Loading it into a process that contains a different glibc can crash that process.
pub(crate) fn disable_nss_modules() {
    // SAFETY: both arguments are static C strings. On failure, the system's configuration remains in effect.
    unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
}
