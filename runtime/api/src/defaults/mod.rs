//! Applies the Kubernetes defaults to the unset fields of pods, workloads and other objects.

mod container;
mod network;
mod objects;
mod pod;
mod volumes;
mod workloads;

pub(crate) use network::default_service;
pub use network::{default_endpoint_slice, default_endpoints, default_network_policy};
pub use objects::{default_claim_json, default_json, default_object, default_service_json};
pub(crate) use pod::containers_only_spec;
pub use pod::{default_pod, default_template};
pub use workloads::WorkloadDefaults;
