//! The integration tests of `husk-core`.

mod capacity;
mod counting;
mod cpu;
mod fleet;
mod node;
mod property;
mod record;
mod scale;
mod status;
mod tables;
mod world;
