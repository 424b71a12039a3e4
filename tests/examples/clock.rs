//! An `LD_PRELOAD` library with which a test can change the wall clock and boot ID of one process, without privileges
//! and without affecting other processes. `HUSK_TEST_WALL` names a file that contains the wall clock offset in seconds.
//! `HUSK_TEST_BOOT` names a file that is opened instead of the kernel's boot ID.

use std::ffi::{CStr, CString, c_char, c_int};
use std::os::unix::ffi::OsStringExt;

const BOOT_ID: &CStr = c"/proc/sys/kernel/random/boot_id";

/// Overrides the C library's `clock_gettime`.
///
/// # Safety
/// The requirements of the C library's function apply.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> c_int {
    // SAFETY: the arguments are forwarded unchanged.
    let result = unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) };
    if result == 0 && clock == libc::CLOCK_REALTIME {
        // SAFETY: the kernel has just written to `time`.
        unsafe { (*time).tv_sec += wall_offset() };
    }
    c_int::try_from(result).unwrap_or(-1)
}

/// Overrides the C library's `open64`. The original is variadic, but on the supported architectures a fixed `mode`
/// parameter has the same calling convention.
///
/// # Safety
/// The requirements of the C library's function apply.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn open64(path: *const c_char, flags: c_int, mode: libc::mode_t) -> c_int {
    // SAFETY: the caller passes a NUL-terminated path.
    let is_boot_id = unsafe { CStr::from_ptr(path) } == BOOT_ID;
    let other = std::env::var_os("HUSK_TEST_BOOT").filter(|_| is_boot_id);
    let other = other.and_then(|other| CString::new(other.into_vec()).ok());
    let path = other.as_ref().map_or(path, |other| other.as_ptr());
    // SAFETY: the arguments are forwarded unchanged, or with a replacement path that outlives the call.
    let result = unsafe { libc::syscall(libc::SYS_openat, libc::AT_FDCWD, path, flags, mode) };
    c_int::try_from(result).unwrap_or(-1)
}

fn wall_offset() -> libc::time_t {
    let file = std::env::var_os("HUSK_TEST_WALL");
    let text = file.and_then(|file| std::fs::read_to_string(file).ok());
    text.and_then(|text| text.trim().parse().ok()).unwrap_or(0)
}
