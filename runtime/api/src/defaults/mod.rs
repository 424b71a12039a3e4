//! Applies the Kubernetes defaults to the unset fields of pods, workloads and other objects.

mod network;
mod objects;
mod pod;
mod spec;
mod workloads;

pub(crate) use network::default_service;
pub use network::{default_endpoint_slice, default_endpoints, default_network_policy};
pub use objects::{default_claim_json, default_json, default_service_json};
pub(crate) use pod::containers_only_spec;
pub use pod::{default_pod, default_pod_spec, default_template};
pub use workloads::WorkloadDefaults;

/// Sets a string to `default` if it is missing or empty.
fn default_string(text: &mut Option<String>, default: &str) {
    if text.as_deref().unwrap_or_default().is_empty() {
        *text = Some(default.into());
    }
}
