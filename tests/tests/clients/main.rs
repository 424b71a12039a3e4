//! End-to-end tests with unmodified Kubernetes clients other than `kubectl`. Each test runs in its own network
//! namespace, so that a client can reach only the test's agent.

#[path = "../agent/client.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod client;
#[path = "../e2e/husk.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod husk;
#[path = "../network/namespace.rs"]
mod namespace;
#[path = "../agent/world.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod world;

mod cluster;
mod helm;
mod k9s;
mod python;
mod scrapers;
