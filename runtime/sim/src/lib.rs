//! Deterministic simulation of pods in virtual time. A [`scenario`] describes what happens to them, and [`play()`]
//! drives the core with it.
//!
//! Invariants are checked at every step. A [`run`](run::run) simulates [`random`] cases. A case that violates an
//! invariant is minimized ([`shrink`]) and [`report`]ed as a manifest and a scenario.

#![forbid(unsafe_code)]

pub mod broken;
pub mod counts;
mod invariants;
pub mod manifest;
pub mod play;
pub mod random;
pub mod report;
pub mod run;
pub mod scenario;
pub mod shrink;
mod world;

pub use broken::Violation;
pub use play::{Watch, play};
pub use scenario::{Scenario, Subject};
