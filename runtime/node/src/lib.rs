//! Husk's counterpart of the kubelet: runs the lifecycle engine against real containers, volumes, addresses, probes and
//! hooks.
//!
//! A [`Kubelet`] accepts pods, executes the actions of `husk_core::Node` and publishes the results as [`NodeUpdate`]s.
//! It knows neither the API server nor the store. Its owner supplies [`References`] to read ConfigMaps and Secrets, and
//! a [`Checkpointer`] to save pod records.
//!
//! ```no_run
//! # #[cfg(target_os = "linux")]
//! # async fn run(config: husk_node::KubeletConfig) -> Result<(), Box<dyn std::error::Error>> {
//! use husk_node::{Kubelet, NodeUpdate};
//!
//! let mut pod = serde_json::from_str(r#"{
//!     "metadata": {"namespace": "default", "name": "hello", "uid": "1"},
//!     "spec": {"restartPolicy": "Never", "containers": [{"name": "app", "image": "./hello.wasm"}]}
//! }"#)?;
//! husk_api::default_pod(&mut pod);
//!
//! let kubelet = Kubelet::start(config, None)?;
//! let mut updates = kubelet.watch();
//! kubelet.apply(pod, std::env::current_dir()?);
//! while !matches!(updates.recv().await?, NodeUpdate::Status { status, .. } if status.phase.is_terminal()) {}
//! kubelet.shutdown().await?;
//! # Ok(()) }
//! ```

// Only a node uses all of the shared modules. The build for Linux checks for dead code.
#![cfg_attr(not(target_os = "linux"), allow(dead_code))]

mod process;
mod serial;
pub mod shares;

pub use process::{Process, ProcessError};
pub use serial::serial_port;
pub use shares::MemoryQos;

// Pods run only on Linux. Other systems use the modules above for microcontrollers.
cfg_if::cfg_if! {
    if #[cfg(target_os = "linux")] {
        mod backlog;
        mod checkpoint;
        mod config;
        pub mod container;
        mod driver;
        mod ephemeral;
        mod exemptions;
        mod exits;
        mod findings;
        mod hooks;
        pub mod host;
        mod job;
        mod kubelet;
        mod memory_references;
        pub mod net;
        pub mod pod;
        mod pod_object;
        mod probes;
        mod references;
        mod remote;
        pub mod security;
        mod service_accounts;
        pub mod stats;
        mod updates;
        pub mod volumes;
        mod workload;
        mod write_budget;

        pub use checkpoint::{Checkpointer, Restored, RestoredState};
        pub use config::{KubeletConfig, NodeLimits};
        pub use host::open_files::check_open_files;
        pub use host::peripherals::Peripherals;
        pub use kubelet::{Kubelet, KubeletError, PodHandle};
        pub use memory_references::MemoryReferences;
        pub use pod::preflight::PreflightError;
        pub use references::{References, ServiceAccounts};
        pub use stats::metrics::Metrics;
        pub use updates::NodeUpdate;
        pub use updates::pod_state::PodState;
        pub use updates::view::ContainerView;
        pub use backlog::Backlog;
        pub use container::log_store::buffer::{BUFFER_INTERVAL, has_spare_memory};
        pub use container::log_store::format::{cut_note, saved_raw_lines};
        pub use container::log_store::tail::Tail;
        pub use exemptions::Exemptions;
        pub use exits::{Exit, ExitObserver};
        pub use findings::{Finding, FindingKind, ObjectName};
        pub use hooks::HOOK_FAILED;
        pub use host::machine::cache_limits;
        pub use job::JOB_NAME_LABEL;
        pub use pod::annotations::annotation_errors;
        pub use pod::conditions::failing_duties;
        pub use pod::preparation::Prepared;
        pub use pod::pull_secrets::pull_keyring;
        pub use references::NetworkUpdate;
        pub use remote::{Remote, RemoteSockets};
        pub use updates::view::container_statuses;
        pub use volumes::memory::{memory_volumes_dir, private_memory_paths};
        pub use write_budget::{WriteBudget, WriteClass, WriteSource};
    }
}
