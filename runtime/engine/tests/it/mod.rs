//! Integration tests of the engine's public API, with guests written in the Wasm text format.

mod ahead;
mod atomics;
mod cache;
mod churn;
mod config_and_logging;
mod cpu;
mod devices;
mod exec;
mod fakes;
mod fieldbus;
mod files;
mod guests;
mod images;
mod lifecycle;
mod log;
mod memory;
mod metering;
mod network;
mod outcomes;
mod proc_fd;
mod proposals;
mod quota;
mod single_files;
mod streams;
mod support;
mod translated;
