//! The entry point of `cargo xtask`.

#![forbid(unsafe_code)]

use std::process::ExitCode;

use pico_args::Arguments;

fn main() -> ExitCode {
    xtask::exit_code(xtask::dispatch(&mut Arguments::from_env()))
}
