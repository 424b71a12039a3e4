//! Random bytes from the node, with or without `std`.
//!
//! ```
//! let mut bytes = [0; 4];
//! husk_guest::random::fill(&mut bytes)?;
//! let jitter_ms = u32::from_le_bytes(bytes) % 1000;
//! # Ok::<(), husk_guest::random::Error>(())
//! ```

use core::fmt;

/// Error returned when the node has no source of random numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Error;

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the node has no source of random numbers")
    }
}

impl core::error::Error for Error {}

/// Fills the buffer with random bytes.
///
/// # Errors
/// Fails on a microcontroller whose generator is missing or faulty. The buffer must then not be used.
pub fn fill(buffer: &mut [u8]) -> Result<(), Error> {
    fill_from_node(buffer)
}

#[cfg(all(target_os = "wasi", target_env = "p2"))]
fn fill_from_node(buffer: &mut [u8]) -> Result<(), Error> {
    // The host allocates each result in the guest's memory.
    for chunk in buffer.chunks_mut(4096) {
        chunk.copy_from_slice(&wasip2::random::random::get_random_bytes(chunk.len() as u64));
    }
    Ok(())
}

#[cfg(all(target_family = "wasm", not(target_env = "p2")))]
fn fill_from_node(buffer: &mut [u8]) -> Result<(), Error> {
    #[link(wasm_import_module = "wasi_snapshot_preview1")]
    unsafe extern "C" {
        fn random_get(buffer: *mut u8, length: usize) -> i32;
    }

    // SAFETY: the host writes only to the buffer.
    let errno = unsafe { random_get(buffer.as_mut_ptr(), buffer.len()) };
    if errno == 0 { Ok(()) } else { Err(Error) }
}

#[cfg(not(target_family = "wasm"))]
fn fill_from_node(buffer: &mut [u8]) -> Result<(), Error> {
    use std::io::Read as _;

    std::fs::File::open("/dev/urandom").and_then(|mut source| source.read_exact(buffer)).map_err(|_| Error)
}
