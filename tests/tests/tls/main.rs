//! End-to-end tests of the TLS that the node speaks for pods. Each runs in its own network namespace.

#[path = "../agent/client.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod client;
#[path = "../e2e/husk.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod husk;
#[path = "../network/namespace.rs"]
mod namespace;
#[path = "../network/peers.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod peers;
#[path = "../network/site.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod site;
#[path = "../agent/world.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod world;

mod credentials;
mod destinations;
mod pki;
mod streams;
mod support;
