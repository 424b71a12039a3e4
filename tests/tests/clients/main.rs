//! End-to-end tests with unmodified Kubernetes clients other than `kubectl`, and with image tools. Each test runs in
//! its own network namespace, so that a client can reach only the test's servers.

#[path = "../agent/client.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod client;
#[path = "../e2e/husk.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod husk;
#[path = "../network/namespace.rs"]
mod namespace;
#[path = "../agent/registry/mod.rs"]
#[expect(dead_code, unused_imports, reason = "this test binary uses only part of the module")]
mod registry;
#[path = "../agent/world.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod world;

mod bad_link;
mod cluster;
mod helm;
mod images;
mod k9s;
mod python;
mod scrapers;
