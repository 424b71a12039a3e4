//! A board as a node, behind a gateway that runs on the host. Each test has its own network namespace.

mod cable;
mod cluster;
mod compat;
mod ethernet;
mod firmware;
mod monitoring;
mod network;
mod orders;
mod pods;
mod power_loss;
mod programs;
mod replacement;
mod rig;
mod tutorial;
mod uploads;
