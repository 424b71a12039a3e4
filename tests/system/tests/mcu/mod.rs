//! Microcontroller tests: an emulated board is flashed, powered on and queried with `husk --device`.
//!
//! The board's clock counts instructions, so timing assertions do not depend on the host. `cargo xtask boards test mcu`
//! builds the firmware and passes its location to these tests.

mod board;
mod bundles;
mod buses;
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
mod services;
mod templates;
