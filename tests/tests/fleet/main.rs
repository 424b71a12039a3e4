//! End-to-end tests of a fleet: `husk join`, `husk agent`, `husk relay` and `kubectl` with a real control plane.
//!
//! Each test runs in its own network namespace, and creates another for each device and each router.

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

mod administration;
mod distributions;
mod fifty;
mod fleet;
mod hand_over;
mod kubectl;
mod monitoring;
mod network;
mod outage;
mod plant;
mod streams;
mod tutorial;
