//! The programs in `tests/compute`, which are measured both on the host and on boards.

pub mod programs;
pub mod results;
