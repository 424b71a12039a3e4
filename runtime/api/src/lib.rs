//! Decoding, defaulting and validation of Kubernetes objects, and conversion to and from the types of `husk_core`.
//!
//! * [`check`] decodes and validates a manifest. [`decode`] only decodes it, strictly.
//! * [`check_manifest`] also returns its [`NetworkObjects`]. [`ServiceAllocator`] assigns cluster IPs and node ports.
//! * [`default_pod`] applies the Kubernetes defaults and [`validate_pod`] the Kubernetes validation rules.
//! * [`pod_of`] returns the pod of an object. [`core_spec`] and [`core_meta`] convert it for the core.
//! * [`status_object`] converts the core's status to a `PodStatus`. [`PodRow`] formats a pod as a table row.

mod age;
mod amount;
mod board;
pub mod bundle;
mod check;
mod containers;
mod core_spec;
mod decode;
pub mod deep_json;
mod defaults;
pub mod duration;
mod env;
mod field_table;
mod gates;
pub mod go_json;
pub mod health;
mod hostname;
mod image_tag;
pub mod json;
mod json_parser;
pub mod keys;
mod lenient;
pub mod manifest;
pub mod missing_files;
pub mod mistakes;
pub mod modules;
mod network;
pub mod node_marks;
pub mod object;
pub mod placeholder;
mod placement;
mod printing;
mod problem;
mod quote;
mod raw;
pub mod replica;
mod rollout;
mod scalar;
pub mod schedule;
pub mod scheduling;
pub mod schema;
mod service_type;
mod settings;
pub mod static_pod;
mod status_object;
pub mod storage;
mod strict;
mod suggest;
pub mod system_update;
mod text;
mod tree;
pub mod trial;
mod typed;
mod typed_object;
mod validate;
mod version;
pub mod view;
mod workload_name;
mod written;
mod yaml;

pub use age::age;
pub use board::parse_board_settings;
pub use check::{check, check_for_agent, check_manifest, check_with_others};
pub use containers::{TLS_ANNOTATION, container_names, containers, unused_volumes};
pub use core_spec::{as_container, core_meta, core_spec};
pub use decode::{Decoded, Document, decode};
pub use defaults::{
    WorkloadDefaults, default_claim_json, default_endpoint_slice, default_endpoints, default_json,
    default_network_policy, default_pod, default_pod_spec, default_service_json, default_template,
};
pub use env::origins::{EnvOrigin, env_origins, visit_env_values};
pub use env::{
    EnvError, EnvFileError, EnvSources, container_env, env_file_value, field_value, probe_command, resource_value,
    service_variables,
};
pub use field_table::field_table_markdown;
pub use gates::{
    Gate, Gates, UnknownGate, drop_disabled_fields, drop_disabled_in_spec, gate_table_markdown, gates_with_used,
};
pub use hostname::{Hostname, HostnameError, pod_hostname};
pub use lenient::pod_from_json;
pub use network::{
    AllocationError, DEFAULT_SERVICE_RANGE, KUBERNETES_SERVICE, NODE_PORT_RANGE, NetworkObjects, ServiceAllocator,
    kubernetes_service, network_warnings, prepare_service,
};
pub use placement::{label_selector, node_demand, selector, taint, toleration};
pub use printing::PodRow;
pub use problem::Problem;
pub use raw::{
    JsonError, PodReading, RawObject, json_of_yaml, json_of_yaml_bytes, parse_json, read_pod, review_pod,
    text_json_of_yaml,
};
pub use rollout::RolloutLimits;
pub use settings::spelling::{Ambiguity, Spelling};
pub use settings::{Settings, SettingsError, parse_settings};
pub use status_object::{WallClockEpoch, status_object};
pub use suggest::nearest;
pub use text::{EncodingError, decode_text};
pub use typed::{DecodeError, from_json, from_json_and_unknown, normalize};
pub use typed_object::{DEFAULT_NAMESPACE, Object, pod_of};
pub use validate::{
    ErrorKind, FieldError, JOB_NAME_LABELS, JOB_UID_LABELS, ObjectRules, Report, Subresource, WorkloadRules,
    validate_pod, validate_pod_update, validate_pod_with,
};
pub use version::{KUBERNETES_MINOR, git_version};
pub use workload_name::workload_name;
pub use written::{Written, written};
pub use yaml::{MAX_BYTES, MAX_DEPTH, MAX_UNFOLDED_BYTES, MAX_VALUES};

pub use k8s_openapi::api::core::v1 as k8s;

/// Warnings about valid objects: those that kube-apiserver returns, and Husk's own about rollouts.
pub mod warnings {
    pub use crate::manifest::rollouts::blocked_rollouts;
    pub use crate::manifest::warnings::for_manifest;
    pub use crate::validate::warnings::for_write;
}
