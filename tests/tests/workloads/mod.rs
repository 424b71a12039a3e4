//! End-to-end tests of the workload controllers, with the real agent and the real `kubectl`. Each test runs in its own
//! network namespace.

mod cluster;
mod crashes;
mod deployments;
mod jobs;
mod ownership;
mod seeds;
mod sets;
