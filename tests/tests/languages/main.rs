//! Runs the guests in `examples/languages`, which `cargo xtask languages` builds with their own toolchains.

#[path = "../e2e/husk.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod husk;

mod example;
mod go;
mod javascript;
mod python;
mod zig;
