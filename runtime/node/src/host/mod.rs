//! The machine that the node runs on: its clock, capacity, limits and peripherals.

pub mod clock;
pub mod machine;
pub(crate) mod open_files;
pub mod peripherals;
