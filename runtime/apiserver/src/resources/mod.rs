//! The table of served resources.

pub(crate) mod access;
pub(crate) mod autoscalers;
mod budgets;
mod config;
mod decoded;
mod endpoints;
mod events;
pub(crate) mod ingresses;
mod leases;
mod limits;
mod metrics;
mod namespaces;
mod network;
mod network_policies;
mod nodes;
pub(crate) mod pods;
pub(crate) mod quantities;
mod scheduling;
mod services;
mod storage;
mod typed;
pub(crate) mod versions;
pub(crate) mod workloads;

use crate::resource::Resource;

/// All served resources. To add one, define its `Resource` and list it here.
pub static RESOURCES: &[&Resource] = &[
    &config::CONFIG_MAPS,
    &endpoints::ENDPOINTS,
    &events::EVENTS,
    &limits::LIMIT_RANGES,
    &namespaces::NAMESPACES,
    &nodes::NODES,
    &pods::PODS,
    &workloads::POD_TEMPLATES,
    &workloads::REPLICATION_CONTROLLERS,
    // A namespace is emptied in this order, and a claim cannot be removed before the pods that use it.
    &storage::PERSISTENT_VOLUME_CLAIMS,
    &storage::PERSISTENT_VOLUMES,
    &limits::RESOURCE_QUOTAS,
    &config::SECRETS,
    &access::SERVICE_ACCOUNTS,
    &services::SERVICES,
    &workloads::CONTROLLER_REVISIONS,
    &workloads::DAEMON_SETS,
    &workloads::DEPLOYMENTS,
    &workloads::REPLICA_SETS,
    &workloads::STATEFUL_SETS,
    &autoscalers::AUTOSCALERS,
    &autoscalers::v1::AUTOSCALERS_V1,
    &workloads::CRON_JOBS,
    &workloads::JOBS,
    &events::EVENTS_V1,
    &budgets::BUDGETS,
    &leases::LEASES,
    &endpoints::ENDPOINT_SLICES,
    &ingresses::INGRESS_CLASSES,
    &ingresses::INGRESSES,
    &network_policies::NETWORK_POLICIES,
    &scheduling::PRIORITY_CLASSES,
    &scheduling::POD_GROUPS,
    &scheduling::ALPHA_POD_GROUPS,
    &scheduling::COMPOSITE_POD_GROUPS,
    &scheduling::RUNTIME_CLASSES,
    &storage::STORAGE_CLASSES,
    &access::SELF_SUBJECT_REVIEWS,
    &access::TOKEN_REVIEWS,
    &access::LOCAL_ACCESS_REVIEWS,
    &access::SELF_ACCESS_REVIEWS,
    &access::SELF_RULES_REVIEWS,
    &access::ACCESS_REVIEWS,
    &access::CLUSTER_ROLE_BINDINGS,
    &access::CLUSTER_ROLES,
    &access::ROLE_BINDINGS,
    &access::ROLES,
    &metrics::NODE_METRICS,
    &metrics::POD_METRICS,
];

pub use budgets::BUDGETS;
pub use config::{CONFIG_MAPS, SECRETS};
pub(crate) use decoded::as_decoded;
pub use endpoints::{ENDPOINT_SLICES, ENDPOINTS};
pub(crate) use events::{EVENTS, EVENTS_AS_V1};
pub(crate) use leases::LEASES;
pub(crate) use limits::{LIMIT_RANGES, RESOURCE_QUOTAS};
pub use metrics::{NODE_METRICS, POD_METRICS};
pub(crate) use namespaces::CONTENT_FINALIZER;
pub use namespaces::NAMESPACES;
pub(crate) use network::items;
pub use network_policies::NETWORK_POLICIES;
pub use nodes::NODES;
pub use pods::PODS;
pub(crate) use pods::binding::BINDINGS;
pub use pods::mirrors::{STATIC_POD_UID, node_pod_uid};
pub(crate) use scheduling::ALPHA_POD_GROUPS;
pub use scheduling::{COMPOSITE_POD_GROUPS, POD_GROUPS, PRIORITY_CLASSES, RUNTIME_CLASSES};
pub use services::SERVICES;
pub use storage::{PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, STORAGE_CLASSES};
pub(crate) use typed::put;

/// Returns the resource with the given group, version and plural name.
pub(crate) fn find(group: &str, version: &str, plural: &str) -> Option<&'static Resource> {
    RESOURCES.iter().copied().find(|r| r.group == group && r.version == version && r.plural == plural)
}
