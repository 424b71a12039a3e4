//! The integration tests of `husk-sim`.

mod deletion;
mod kubelet;
mod scenario_files;
mod signals;
mod simulator;
