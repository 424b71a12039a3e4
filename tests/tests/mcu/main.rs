//! Microcontroller tests: an emulated board is flashed, powered on and queried with `husk --device`.
//!
//! The board's clock counts instructions, so timing assertions do not depend on the host. `cargo xtask boards test mcu`
//! builds the firmware and passes its location to these tests.

#[path = "../agent/client.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod client;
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
#[path = "../network/site.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod site;
#[path = "../tls/support.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod support;
#[path = "../agent/world.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod world;

mod board;
mod bundles;
mod compat;
mod debugger;
mod devices;
mod faults;
mod lifecycle;
mod limits;
mod line;
mod manifests;
mod native;
mod node;
mod power_loss;
mod renode;
