//! End-to-end tests of pod networking, with real peers. Each test runs in its own network namespace.

#[path = "../agent/client.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod client;
#[path = "../fleet/network.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod hosts;
#[path = "../e2e/husk.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod husk;
#[path = "../agent/world.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod world;

mod access;
mod dns;
mod dns_faults;
mod forward;
mod http_client;
mod http_server;
mod inbound;
mod lan;
mod long_link;
mod mqtt;
mod multicast;
mod namespace;
mod outbound;
mod peers;
mod policy;
mod run;
mod services;
mod site;
#[cfg(target_env = "gnu")]
mod static_glibc;
