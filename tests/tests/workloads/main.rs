//! End-to-end tests of the workload controllers, with the real agent and the real `kubectl`. Each test runs in its own
//! network namespace.

#[path = "../agent/client.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod client;
#[path = "../e2e/husk.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod husk;
#[path = "../network/namespace.rs"]
mod namespace;
#[path = "../../../runtime/node/tests/probes/servers.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod servers;
#[path = "../agent/world.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod world;

mod cluster;
mod crashes;
mod deployments;
mod jobs;
mod ownership;
mod seeds;
mod sets;
