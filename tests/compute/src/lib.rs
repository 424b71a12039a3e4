//! CPU-bound programs for `cargo xtask bench compute`.
//!
//! Each program runs for a few milliseconds and returns a checksum that is the same on every target.

#![forbid(unsafe_code)]

mod bytes;
mod calls;
mod data;
mod interpreter;
mod numeric;
mod records;
mod text;

/// A program, which returns its checksum.
pub type Program = fn() -> u64;

macro_rules! programs {
    ($($module:ident::$name:ident),* $(,)?) => {
        /// The name and the entry point of each program.
        pub const PROGRAMS: &[(&str, Program)] = &[$((stringify!($name), $module::$name)),*];
    };
}

programs![
    numeric::iir,
    numeric::fft,
    numeric::matrix,
    numeric::nbody,
    bytes::crc,
    bytes::sha256,
    bytes::deflate,
    text::json,
    text::regex,
    text::btree,
    interpreter::bytecode,
    calls::closures,
    calls::queens,
    calls::sort,
    records::floats,
    records::hashing,
    records::diff,
];
