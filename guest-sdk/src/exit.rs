//! Exit codes.

/// Terminates the program with an exit code that is reported unchanged in the container's status.
///
/// On `wasm32-wasip2`, use this function to exit with a code other than 0 or 1. On that target the C library reduces
/// the code passed to [`std::process::exit`], or returned from `main`, to success or failure. Exit codes have eight
/// bits, as on Unix.
pub fn exit(code: u8) -> ! {
    // Flush as `std::process::exit` does. Errors are ignored because stdout may already be closed.
    #[cfg(not(target_os = "none"))]
    let _ = std::io::Write::flush(&mut std::io::stdout());
    crate::sys::exit(code)
}
