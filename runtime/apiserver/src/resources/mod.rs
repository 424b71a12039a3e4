//! The table of served resources.

mod budgets;
mod config;
mod events;
mod leases;
mod metrics;
mod namespaces;
mod nodes;
mod pods;
mod typed;

use crate::resource::Resource;

/// All served resources. To add one, define its `Resource` and list it here.
pub static RESOURCES: &[&Resource] = &[
    &config::CONFIG_MAPS,
    &events::EVENTS,
    &namespaces::NAMESPACES,
    &nodes::NODES,
    &pods::PODS,
    &config::SECRETS,
    &budgets::BUDGETS,
    &leases::LEASES,
    &metrics::NODE_METRICS,
    &metrics::POD_METRICS,
];

pub(crate) use budgets::BUDGETS;
pub use config::{CONFIG_MAPS, SECRETS};
pub(crate) use events::EVENTS;
pub(crate) use leases::LEASES;
pub use metrics::{NODE_METRICS, POD_METRICS};
pub use namespaces::NAMESPACES;
pub use nodes::NODES;
pub use pods::PODS;
pub use pods::mirrors::{STATIC_POD_UID, node_pod_uid};

/// Returns the resource with the given group, version and plural name.
pub(crate) fn find(group: &str, version: &str, plural: &str) -> Option<&'static Resource> {
    RESOURCES.iter().copied().find(|r| r.group == group && r.version == version && r.plural == plural)
}
