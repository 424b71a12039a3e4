//! Husk's counterpart of the kubelet: runs the lifecycle engine against real containers, volumes, addresses, probes and
//! hooks.
//!
//! A [`Kubelet`] accepts pods, executes the actions of `husk_core::Node` and publishes the results as [`NodeUpdate`]s.
//! It knows neither the API server nor the store. Its owner supplies [`References`] to read ConfigMaps and Secrets, and
//! a [`Checkpointer`] to save pod records.

mod checkpoint;
mod compat;
mod config;
pub mod container;
mod driver;
mod hooks;
pub mod host;
mod kubelet;
pub mod net;
pub mod pod;
mod probes;
mod references;
pub mod security;
mod service_accounts;
pub mod shares;
pub mod stats;
mod updates;
pub mod volumes;
mod write_budget;

/// Items for the other Husk crates. They may change in any version.
#[doc(hidden)]
pub mod internal {
    pub use crate::container::stop_signals::{PodStopSignals, stop_signals};
    pub use crate::pod::job::JOB_NAME_LABEL;
    pub use crate::write_budget::{WriteBudget, WriteClass, WriteSource};
}

pub use checkpoint::{Checkpointer, Restored, RestoredState};
pub use config::{KubeletConfig, KubeletOptions, NodeLimits};
pub use host::open_files::check_open_files;
pub use host::peripherals::{Peripherals, serial_port};
pub use kubelet::{Kubelet, KubeletError, PodHandle};
pub use pod::preflight::PreflightError;
pub use pod::process::{Process, ProcessError};
pub use references::{MemoryReferences, References};
pub use service_accounts::ServiceAccounts;
pub use shares::MemoryQos;
pub use stats::metrics::Metrics;
pub use updates::NodeUpdate;
pub use updates::pod_state::PodState;
pub use updates::view::ContainerView;
