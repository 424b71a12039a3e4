//! Makes a guest's C library start in the container's working directory, and records the result as an export.
//!
//! wasi-libc (Rust, C, Python) starts in `/` and gives the host no way to tell a relative path from an absolute one.
//! The patch reads the directory from an extra preopen, which keeps the compiled code independent of the container.

#[cfg(feature = "compile")]
mod analysis;
#[cfg(feature = "compile")]
mod functions;
#[cfg(feature = "compile")]
pub(crate) mod patch;

use crate::binary;

/// Name of the export that marks a patched module or component.
pub const PATCHED: &str = "husk-reads-working-directory";
/// Name of the export that marks a module that Go has built.
pub const USES_PWD: &str = "husk-uses-pwd";
/// Name of the export that marks any other module or component. The code of release 1 has no marker.
pub const UNPATCHED: &str = "husk-unpatched";
/// Length of the name of the extra preopen, by which the patch recognizes it.
pub const NAME_LENGTH: usize = 1024;

/// Content of a custom section that is empty but for its name.
const AS_RELEASE_1: &[u8] = b"\x0ehusk-release-1";

/// Makes the compiler add neither the patch nor a marker to a binary, so that its code behaves like that of release 1.
pub fn keep_release_1_conventions(binary: &mut Vec<u8>) {
    binary::push_section(binary, binary::CUSTOM_SECTION, AS_RELEASE_1);
}

/// Returns whether [`keep_release_1_conventions`] has been applied to a binary.
pub fn has_release_1_conventions(binary: &[u8]) -> bool {
    binary::sections(binary).last() == Some((binary::CUSTOM_SECTION, AS_RELEASE_1))
}
