//! The workload controllers, as pure functions from typed objects to writes.
//!
//! Each controller has a function `reconcile`, which receives a [`Context`], one object and the objects that it owns,
//! and returns a [`Plan`]. The crate performs no I/O and reads no clock, so the agent and the simulator run the same
//! code.

pub mod cron_job;
pub mod daemon_set;
pub mod job;
mod plan;
mod pod_info;
mod sets;
pub mod stateful_set;
mod status_draft;
pub mod template;
mod timing;

pub use plan::{Context, Event, Kind, Plan, Propagation, Target, Write};
pub use pod_info::{ContainerExit, PodCondition, PodInfo};
