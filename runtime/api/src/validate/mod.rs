//! The Kubernetes validation rules for pods, with upstream's field paths and messages.
//!
//! Every violation is reported, not only the first. The rules expect a pod that has been defaulted
//! ([`crate::default_pod`]).

mod access;
mod addresses;
mod affinity;
mod annotations;
mod autoscaler;
mod claims;
mod container;
mod disks;
mod endpoints;
mod env;
mod ephemeral;
mod equality;
mod errors;
mod host;
mod ingress;
mod lifecycle;
mod limit_range;
mod metadata;
mod mounts;
mod names;
mod network;
mod network_policy;
mod objects;
mod os;
mod paths;
mod placement;
mod pod;
mod pod_resources;
mod probe;
mod projected;
mod quota;
mod resize;
mod resources;
mod restart_rules;
pub(crate) mod scheduling;
mod security;
mod service;
mod sources;
mod storage;
mod update;
mod viewed;
mod volumes;
pub(crate) mod warnings;
mod workloads;

pub use errors::{ErrorKind, FieldError};
pub use objects::{ObjectRules, Report};
pub use pod::{validate_pod, validate_pod_with};
pub use update::{Subresource, validate_pod_update};
pub use workloads::{JOB_NAME_LABELS, JOB_UID_LABELS, WorkloadRules};
