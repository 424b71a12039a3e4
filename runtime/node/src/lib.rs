//! Husk's counterpart of the kubelet: runs the lifecycle engine against real containers, volumes, addresses, probes and hooks.
//!
//! A [`Kubelet`] accepts pods, executes the actions of `husk_core::Node` and publishes the results as [`Notice`]s. It knows neither
//! the API server nor the store. Its owner supplies [`References`] to read ConfigMaps and Secrets, and a [`Keeper`] to save pod records.

mod checkpoint;
mod config;
pub mod container;
mod driver;
mod hooks;
pub mod host;
mod kubelet;
mod net;
pub mod pod;
mod probes;
mod references;
pub mod security;
pub mod shares;
pub mod stats;
mod updates;
pub mod volumes;

pub use checkpoint::{Continuation, Keeper, Restored};
pub use config::{AgentConfig, NodeLimits};
pub use host::open_files::check_open_files;
pub use host::peripherals::{Devices, serial_port};
pub use kubelet::{AgentError, Kubelet, PodHandle};
pub use pod::preflight::Trouble;
pub use pod::process::Process;
pub use references::{MemoryReferences, References};
pub use shares::MemoryQos;
pub use stats::metrics::Metrics;
pub use updates::Notice;
pub use updates::pod_state::PodState;
pub use updates::view::ContainerView;
