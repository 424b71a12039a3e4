//! Runs the guests in `examples/languages`, which `cargo xtask languages` builds with their own toolchains, and
//! the templates of `husk new` that use libraries.

#[path = "../e2e/husk.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod husk;
#[path = "../network/namespace.rs"]
mod namespace;
#[path = "../network/peers.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod peers;
#[path = "../tls/pki.rs"]
mod pki;

mod example;
mod go;
mod inference;
mod javascript;
mod opcua;
mod project;
mod python;
mod site;
mod templates;
mod zig;
