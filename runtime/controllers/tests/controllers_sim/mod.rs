//! Runs the manager and the controllers in virtual time, with a model of the API server and with the lifecycle core as
//! the kubelet. Every test checks the [`invariants`] after each write.

mod api;
mod deployments;
mod garbage;
mod invariants;
mod jobs;
mod kubelet;
mod manager;
mod manifests;
mod random;
mod replica_sets;
/// The agent's own rules for the fields that a power cut loses.
#[path = "../../../agent/src/state/volatile.rs"]
#[allow(dead_code, reason = "the simulation writes whole objects")]
mod volatile;
mod world;
