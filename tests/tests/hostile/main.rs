//! Hostile guests. Each one attempts one attack through the real agent, which must affect nothing else.
//!
//! An attack is a row in a table: the guest, the pod's limits and the expected outcome. The common checks are in
//! [`arena`]: the agent responds and its memory stays bounded, a neighbor pod keeps running, and the attacker leaves
//! nothing behind.

mod arena;
mod attack;
mod buffers;
mod c;
#[path = "../agent/client.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod client;
mod collector;
mod cpu;
mod devices;
mod files;
mod host_calls;
#[path = "../e2e/husk.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod husk;
mod links;
mod memory;
mod modules;
#[path = "../network/namespace.rs"]
mod namespace;
mod output;
mod restarts;
mod sockets;
mod wasm;
mod wat;
#[path = "../agent/world.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod world;
