//! Returns free heap memory to the operating system.

/// Returns the free pages of the heap to the operating system. glibc otherwise keeps them for the thread that freed them,
/// which may not need them again for months. Other allocators do this by themselves.
pub fn trim_heap() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    // SAFETY: neither function takes pointers, and both may be called from any thread at any time.
    unsafe {
        // `malloc_trim` leaves the top of a thread's arena to `free`, whose threshold otherwise grows up to 64 MiB.
        libc::mallopt(libc::M_TRIM_THRESHOLD, 256 << 10);
        libc::malloc_trim(0);
    }
}
