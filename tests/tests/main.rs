//! End-to-end tests of the `husk` binary that plain `cargo test` can run. The others are in `tests/system`.

mod agent;
mod cli;
mod clouds;
mod fleet;
mod gateways;
mod hostile;
mod init;
mod modbus;
mod mqtt_bridge;
mod network;
mod run;
mod soak;
mod software_i2c;
mod tls;
mod vectors;
mod workloads;
