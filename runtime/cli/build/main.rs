//! The build script of `husk`.

mod images;
mod linker;

use std::env;

fn main() {
    println!("cargo::rerun-if-changed=build");
    linker::shrink_binary();

    if env::var_os("CARGO_FEATURE_BUILTIN_IMAGES").is_some()
        && let Err(message) = images::embed()
    {
        // Cargo fails the build and prints this line alone, without the script's output or a backtrace.
        println!("cargo::error={message}");
    }
}
