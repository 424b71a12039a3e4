//! Decoding, defaulting and validation of Kubernetes objects, and conversion to and from the types of `husk_core`.
//!
//! * [`check`] decodes and validates a manifest. [`decode`] only decodes it, strictly.
//! * [`check_manifest`] also returns its [`NetworkObjects`]. [`ServiceAllocator`] assigns cluster IPs and node ports.
//! * [`default_pod`] applies the Kubernetes defaults and [`validate_pod`] the Kubernetes validation rules.
//! * [`pod_of`] returns the pod of an object. [`core_spec`] and [`core_meta`] convert it for the core.
//! * [`status_object`] converts the core's status to a `PodStatus`. [`PodRow`] formats a pod as a table row.

mod age;
mod amount;
mod check;
mod compat;
mod containers;
mod core_spec;
mod decode;
mod deep_json;
mod defaults;
pub mod duration;
mod env;
mod field_table;
mod gates;
mod hostname;
mod image_tag;
#[doc(hidden)]
pub mod internal;
mod json;
mod keys;
mod lenient;
pub mod manifest;
mod missing_files;
mod mistakes;
mod network;
mod object;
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
mod schema;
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
mod trial;
mod typed;
mod untyped;
mod validate;
mod version;
mod view;
mod workload_name;
mod written;
mod yaml;

pub use age::age;
pub use check::{check, check_for_agent, check_manifest, check_with_others};
pub use containers::{container_names, containers};
pub use core_spec::{as_container, core_meta, core_spec};
pub use decode::{Decoded, Document, decode};
pub use defaults::WorkloadDefaults;
pub use defaults::{
    default_endpoint_slice, default_endpoints, default_json, default_network_policy, default_object, default_pod,
    default_template,
};
pub use env::{
    EnvError, EnvFileError, EnvSources, container_env, env_file_value, field_value, probe_command, resource_value,
    service_variables,
};
pub use field_table::field_table_markdown;
pub use gates::{Gate, Gates, UnknownGate, drop_disabled_fields, gate_table_markdown, gates_with_used};
pub use hostname::{Hostname, HostnameError, pod_hostname};
pub use lenient::pod_from_json;
pub use network::{
    AllocationError, DEFAULT_SERVICE_RANGE, KUBERNETES_SERVICE, NODE_PORT_RANGE, NetworkObjects, ServiceAllocator,
    kubernetes_service, network_warnings, prepare_service,
};
pub use object::{DEFAULT_NAMESPACE, Object, pod_of};
pub use placement::{label_selector, node_demand, taint, toleration};
pub use printing::PodRow;
pub use problem::Problem;
pub use raw::{JsonError, PodReading, RawObject, json_of_yaml, json_of_yaml_bytes, parse_json, read_pod};
pub use settings::{Settings, SettingsError, parse_settings};
pub use status_object::{WallClockEpoch, status_object};
pub use text::{EncodingError, decode_text};
pub use typed::{DecodeError, from_json, from_json_and_unknown};
pub use validate::{
    ErrorKind, FieldError, ObjectRules, Report, Subresource, validate_pod, validate_pod_update, validate_pod_with,
};
pub use validate::{JOB_NAME_LABELS, JOB_UID_LABELS, WorkloadRules};
pub use version::{KUBERNETES_MINOR, git_version};
pub use written::{Written, written};
pub use yaml::{MAX_BYTES, MAX_DEPTH, MAX_UNFOLDED_BYTES, MAX_VALUES};

pub use k8s_openapi::api::core::v1 as k8s;

#[allow(deprecated)]
pub use compat::*;
