//! Tests of whole pods in virtual time, through the node's public API. They cover the specification rows of the core.
//! `World` is the test driver: it runs a node against scripted containers and logs every action.

mod condition;
mod deadline;
mod edge_cases;
mod ephemeral;
mod event;
mod first_period;
mod hook;
mod image_status;
mod init;
mod phase;
mod probe;
mod restart;
mod restart_all;
mod sidecar;
mod stale;
mod start_order;
mod state;
mod termination;
mod update;
mod wake;
