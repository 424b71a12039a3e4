//! The pod lifecycle engine of Husk.
//!
//! ```
//! use husk_core::spec::{ContainerSpec, PodMeta, PodSpec};
//! use husk_core::{Action, Input, Instant, Node, NodeConfig};
//!
//! let app = ContainerSpec { name: "app".into(), image: "hello".into(), ..ContainerSpec::default() };
//! let spec = Box::new(PodSpec { containers: vec![app], ..PodSpec::default() });
//! let meta = PodMeta { name: "hello".into(), uid: "1".into(), ..PodMeta::default() };
//!
//! let mut node = Node::new(NodeConfig::default());
//! node.handle(Instant::ZERO, Input::Applied { meta, spec });
//!
//! // The driver would now set up the pod's sandbox, and report the result as the next input.
//! let mut actions = std::iter::from_fn(|| node.poll_action());
//! assert!(actions.any(|action| matches!(action, Action::SetUp { .. })));
//! ```
//!
//! This crate makes all pod lifecycle decisions and has no side effects: no clock, I/O, threads or async. A driver (the
//! Linux agent, microcontroller firmware or the simulator) supplies inputs and the current time, and performs the
//! actions:
//!
//! * [`Node::handle`] receives an [`Input`], which describes an event.
//! * [`Node::poll_action`] returns the next [`Action`] to perform, until none is left.
//! * [`Node::next_wake`] returns when to call [`Node::advance`] if no input arrives first.
//!
//! Decisions are public pure functions of state, so that they can be tested with the same cases as their upstream
//! counterparts (see the modules [`actions`], [`phase`], [`conditions`], [`restart`], [`backoff`], [`prober`]).

#![forbid(unsafe_code)]
#![cfg_attr(not(test), no_std)]

extern crate alloc;
// Lets unit tests share helper modules with the integration tests.
#[cfg(test)]
extern crate self as husk_core;

pub mod actions;
pub mod admission;
pub mod api_status;
pub mod backoff;
pub mod compilation;
pub mod conditions;
mod config;
pub mod cpu;
pub mod deletion;
pub mod disruption;
pub mod duration;
pub mod event;
pub mod eviction;
pub mod expansion;
pub mod field_selector;
pub mod grace;
pub mod group;
pub mod host_ports;
mod ids;
pub mod io;
mod lookup;
pub mod memory;
mod messages;
pub mod names;
pub mod node;
pub mod pdb;
pub mod phase;
pub mod placement;
mod pod;
pub mod prober;
pub mod qos;
pub mod quantity;
pub mod reasons;
pub mod record;
pub mod resources;
pub mod restart;
pub mod runtime;
pub mod scheduling;
pub mod selector;
pub mod shortage;
pub mod signal;
pub mod spec;
pub mod status;
pub mod status_manager;
pub mod statuses;
pub mod termination_message;
pub mod termination_order;
#[cfg(test)]
#[path = "../tests/fleet/mod.rs"]
mod tests_fleet;
pub mod time;
pub mod trial;

pub use io::{Action, Input};
pub use node::bound::readmit_evicted;
pub use node::pressure::{evict, first_victim, handle_exit};
pub use node::{Node, NodeConfig};
pub use pod::Stopping;
pub use record::PodRecord;
pub use time::Instant;
