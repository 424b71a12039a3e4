//! The machine that the node runs on: its clock, capacity, limits and peripherals.

mod board_file;
pub mod clock;
pub mod machine;
pub(crate) mod open_files;
pub mod peripherals;
pub mod storage;
pub mod time;
pub mod uplink;
