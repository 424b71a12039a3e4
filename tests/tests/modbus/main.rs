//! End-to-end tests of the image `modbus`, against pymodbus and mosquitto. Each runs in its own network namespace.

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
#[path = "../tls/pki.rs"]
mod pki;
#[path = "../agent/world.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod world;

mod cloud;
mod polling;
mod site;
mod writes;
