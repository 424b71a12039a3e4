//! The workload controllers, as pure functions from typed objects to writes.
//!
//! Each controller has a function `reconcile`, which receives a [`Context`], one object and the objects that it owns,
//! and returns a [`Plan`]. The crate performs no I/O and reads no clock, so the agent and the simulator run the same
//! code. The [`Manager`] decides which object is reconciled next, and contains the garbage collector.

#![forbid(unsafe_code)]

pub mod cron_job;
pub mod daemon_set;
mod deployment;
pub mod job;
mod json;
mod kinds;
mod manager;
mod order;
mod plan;
mod pod_info;
mod replica_set;
mod sets;
pub mod stateful_set;
mod status_draft;
pub mod template;
mod timing;
mod unscheduled;
pub mod volumes;

pub use json::merge_patch;
pub use manager::{Failure, Manager, Now, ServedKind, Task};
pub use plan::{Context, Event, Kind, Plan, Propagation, Target, Write};
pub use pod_info::{ContainerExit, PodCondition, PodInfo};
