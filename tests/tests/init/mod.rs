//! Tests of `husk init` without an emulator. It runs as process 1 in user, PID, mount and network namespaces, in which
//! it cannot reach the machine's devices, clock or network.

mod board;
mod dhcp;
mod full_disk;
mod power_cuts;
mod server;
