//! End-to-end tests of `husk agent`: the real binary, its socket, its data directory and crash recovery.

#[path = "../e2e/husk.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod husk;
#[path = "../network/namespace.rs"]
mod namespace;
#[path = "../../../runtime/node/tests/probes/servers.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod servers;

mod adapters;
mod agreement;
mod backups;
mod bad_pods;
mod bad_requests;
mod bundles;
mod can;
mod claims;
mod client;
mod clocks;
mod compat;
mod compiled_code;
mod configuration;
mod confinement;
mod crashes;
mod cut_pulls;
mod daemon;
mod damage;
mod debugging;
mod devices;
mod diagnose;
mod disks;
mod evictions;
mod examples;
mod ext4;
mod finished_pods;
mod first_slice;
mod flags;
mod full_disk;
mod images;
mod joining;
mod late_address;
mod limits;
mod manifest_objects;
mod many_crashes;
mod many_pods;
mod memory;
mod memory_qos;
mod observing;
mod offline;
mod owners;
mod placement;
mod probes;
mod pulls;
mod quotas;
mod read_only;
mod references;
mod registry;
mod registry_access;
mod resize;
mod run_once;
mod saved_logs;
mod secrets;
mod serial_lines;
mod service;
mod service_user;
mod shortages;
mod shutdown;
mod signed_pulls;
mod stalls;
mod static_pods;
mod status_page;
mod storage;
mod system_update;
mod time;
mod tokens;
mod unreadable;
mod unwritable;
mod usage;
mod users;
mod volume_files;
mod wear;
mod workload;
mod world;
