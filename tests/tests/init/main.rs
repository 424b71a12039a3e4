//! Tests of `husk init` without an emulator. It runs as process 1 in user, PID, mount and network namespaces, in which
//! it cannot reach the machine's devices, clock or network.

#[path = "../e2e/husk.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod husk;
#[path = "../network/namespace.rs"]
mod namespace;

mod board;
mod dhcp;
mod full_disk;
mod power_cuts;
mod server;
