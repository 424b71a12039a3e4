//! The node agent: connects the kubelet (`husk_node`), the API server and the store into one daemon, a [`Daemon`].
//!
//! An [`Agent`] runs it inside your program, with the configuration and the recovery of `husk agent`:
//!
//! ```no_run
//! # #[cfg(target_os = "linux")]
//! # async fn run() -> Result<(), husk_agent::AgentExit> {
//! let builder = husk_agent::Agent::builder().config_file("/etc/husk/config.yaml");
//! let mut agent = builder.configure(|config| config.max_pods = Some(20)).start().await?;
//! agent.exit_requested().await;
//! agent.shut_down().await
//! # }
//! ```
//!
//! ```text
//! clients ──▶ API server ──▶ store ──▶ pod_sync ──▶ kubelet ◀── sources (manifest files, bundles)
//!                              ▲          │  ▲         │
//!                              └─ status ─┘  └ updates ┘
//! ```
//!
//! Static pods go directly to the kubelet, so they run even when the disk or the API server fails. Their API objects
//! are mirror pods.

// Only a node uses all of the shared modules. The build for Linux checks for dead code.
#![cfg_attr(not(target_os = "linux"), allow(dead_code))]

mod backup_format;
mod paths;
mod settings_request;

pub use backup_format::claims::{ClaimData, SavedClaim};
pub use backup_format::{BackupSummary, verify_backup};
pub use paths::{default_data_dir, default_socket};
pub use settings_request::{settings_annotations, settings_fields, settings_secret};

// The agent runs only on Linux. Its clients on other systems use the modules above.
cfg_if::cfg_if! {
    if #[cfg(target_os = "linux")] {
        mod agent;
        mod backend;
        mod backup;
        #[cfg(feature = "cluster")]
        mod cluster;
        mod config;
        #[cfg(feature = "controllers")]
        mod controllers;
        mod daemon;
        mod health;
        mod inspector;
        mod managed;
        #[cfg(feature = "microcontrollers")]
        mod microcontrollers;
        mod node_events;
        #[cfg(feature = "pull")]
        mod otlp;
        mod pod_health;
        mod pod_object;
        mod pod_sync;
        mod provisioning;
        mod releases;
        mod restart;
        mod shipments;
        mod sources;
        mod state;
        mod status;
        mod system_update;
        mod tasks;
        mod time;
        mod trials;
        mod uploads;
        #[cfg(feature = "controllers")]
        mod volumes;

        pub use agent::{Agent, AgentBuilder, AgentExit, Prepared, ProcessSettings};
        pub use backend::Containers;
        #[cfg(feature = "cluster")]
        pub use cluster::{ClusterConfig, certified_name, join_config};
        pub use config::ClusterSettings;
        pub use config::{
            Configuration, ConfigurationError, CrashLoopBackOff, EgressDefault, HuskSettings, InvalidConfiguration,
            MemoryReservationPolicy, Metering, NetworkSettings, UserNamespaces,
        };
        pub use daemon::{Daemon, DaemonConfig, DaemonError, open_objects};
        pub use inspector::files::diagnostic_files;
        pub use managed::boot::NETWORK_UNPROVEN;
        pub use managed::{Managed, check_overrides};
        pub use pod_health::pod_health;
        pub use provisioning::{CREDENTIAL_FILES, check_credentials, merge_files, serial_ports};
        pub use restart::REBOOT_MESSAGE;
        pub use sources::bundles::inbox::BundlesConfig;
        pub use sources::static_pods::{ManifestProblem, StaticPods, StaticPodsConfig, check_pod_file};
    }
}
