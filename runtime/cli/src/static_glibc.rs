//! Name resolution in a binary that links glibc statically.

use std::ffi::{CStr, c_char, c_int};

unsafe extern "C" {
    /// Overrides one database of `/etc/nsswitch.conf` for this process. Declared in glibc's `<nss.h>`.
    fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
}

/// The databases of nsswitch.conf(5) other than `hosts`.
const FILE_DATABASES: [&CStr; 13] = [
    c"aliases",
    c"ethers",
    c"group",
    c"gshadow",
    c"initgroups",
    c"netgroup",
    c"networks",
    c"passwd",
    c"protocols",
    c"publickey",
    c"rpc",
    c"services",
    c"shadow",
];

/// Restricts all lookups to the files in `/etc` and DNS, which are linked in.
///
/// Any other service in `/etc/nsswitch.conf`, such as `mdns4_minimal`, is a shared library built for the system's
/// glibc. Loading it into a process that contains a different glibc can crash that process.
pub(crate) fn disable_nss_modules() {
    let files = FILE_DATABASES.map(|database| (database, c"files"));
    for (database, services) in files.into_iter().chain([(c"hosts", c"files dns")]) {
        // SAFETY: both arguments are static C strings. On failure, the system's configuration remains in effect.
        unsafe { __nss_configure_lookup(database.as_ptr(), services.as_ptr()) };
    }
}
