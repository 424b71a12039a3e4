//! Runs the guests in `examples/languages`, which `cargo xtask languages` builds with their own toolchains, and
//! the templates of `husk new` that use libraries.

mod delivery;
mod example;
mod go;
mod inference;
mod javascript;
mod opcua;
pub(crate) mod project;
mod python;
mod site;
mod templates;
mod zig;
