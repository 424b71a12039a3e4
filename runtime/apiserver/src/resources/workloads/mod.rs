//! Definitions of the workload kinds: the resources that hold a pod template, and ControllerRevisions.

mod apps;
mod batch;
mod columns;
mod core_group;
mod job_labels;
mod scale;
mod strategy;
mod template;

use serde_json::Value;

use crate::resource::{Endpoint, Resource, Subresource};

pub(super) use apps::default_template_generation;
pub use apps::{CONTROLLER_REVISIONS, DAEMON_SETS, DEPLOYMENTS, REPLICA_SETS, STATEFUL_SETS};
pub use batch::{CRON_JOBS, JOBS};
pub use core_group::{POD_TEMPLATES, REPLICATION_CONTROLLERS};
pub(super) use job_labels::inherit_labels;
pub(crate) use scale::{SCALES, scale_of};

const STATUS: Subresource = Subresource::STATUS;

/// The scale handler translates each write to an update of the workload's `spec.replicas`.
const SCALE: Subresource = Subresource {
    name: "scale",
    endpoint: Endpoint::Main,
    kind: Some(("autoscaling", "v1", "Scale")),
    verbs: &["get", "patch", "update"],
};

/// Removes the spec from a write to a workload's status. The write cannot change it, and decoding it is expensive.
pub(crate) fn trim_status_write(resource: &Resource, subresource: Option<&Subresource>, object: &mut Value) {
    if subresource.is_some_and(|subresource| subresource.endpoint == Endpoint::Status)
        && template::path(resource.kind).is_some()
    {
        if [JOBS.kind, REPLICATION_CONTROLLERS.kind].contains(&resource.kind) && object["metadata"].is_object() {
            inherit_labels(object);
        }
        super::put(object, "spec", Value::Null);
    }
}
