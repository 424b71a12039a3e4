//! Definitions of the workload kinds: the resources that hold a pod template, and ControllerRevisions.

mod apps;
mod batch;
mod canonical;
mod columns;
mod core_group;
mod job_labels;
mod scale;
mod strategy;
mod template;

use serde_json::Value;

use crate::resource::{Endpoint, ListMerge, Resource, Subresource};

pub use apps::{CONTROLLER_REVISIONS, DAEMON_SETS, DEPLOYMENTS, REPLICA_SETS, STATEFUL_SETS};
pub use batch::{CRON_JOBS, JOBS};
pub use core_group::{POD_TEMPLATES, REPLICATION_CONTROLLERS};
pub(crate) use scale::{SCALES, scale_of};

const STATUS: Subresource = Subresource::STATUS;

/// The scale handler translates each write to an update of the workload's `spec.replicas`.
const SCALE: Subresource = Subresource {
    name: "scale",
    door: Endpoint::Main,
    kind: Some(("autoscaling", "v1", "Scale")),
    verbs: &["get", "patch", "update"],
};

/// List merge rules of all workloads. `{template}` matches the path of the pod template.
const LISTS: &[(&str, ListMerge)] = &[
    ("{template}.spec.{containers}.*.ports", ListMerge::ByKey("containerPort")),
    ("{template}.spec.{containers}", ListMerge::ByKey("name")),
    ("{template}.spec.{containers}.*.env", ListMerge::ByKey("name")),
    ("{template}.spec.{containers}.*.volumeMounts", ListMerge::ByKey("mountPath")),
    ("{template}.spec.{containers}.*.volumeDevices", ListMerge::ByKey("devicePath")),
    ("{template}.spec.volumes", ListMerge::ByKeyRetaining("name")),
    ("{template}.spec.imagePullSecrets", ListMerge::ByKey("name")),
    ("{template}.spec.hostAliases", ListMerge::ByKey("ip")),
    ("{template}.spec.topologySpreadConstraints", ListMerge::ByKey("topologyKey")),
    ("{template}.spec.schedulingGates", ListMerge::ByKey("name")),
    ("{template}.spec.resourceClaims", ListMerge::ByKeyRetaining("name")),
    ("{template}.metadata.finalizers", ListMerge::Set),
    ("{template}.metadata.ownerReferences", ListMerge::ByKey("uid")),
    ("status.conditions", ListMerge::ByKey("type")),
];

/// Returns the merge rules for server-side apply if the resource has a pod template.
///
/// They lack the rule for ports. Upstream identifies a port by its number and its protocol, and merging by number alone
/// would collapse 53/TCP and 53/UDP, so the list is applied as a whole.
pub(super) fn apply_lists(resource: &Resource) -> Option<&'static [(&'static str, ListMerge)]> {
    template::path(resource.kind).map(|_| &LISTS[1..])
}

/// Removes the spec from a write to a workload's status. The write cannot change it, and decoding it is expensive.
pub(crate) fn trim_status_write(resource: &Resource, subresource: Option<&Subresource>, object: &mut Value) {
    if subresource.is_some_and(|subresource| subresource.door == Endpoint::Status)
        && template::path(resource.kind).is_some()
    {
        super::put(object, "spec", Value::Null);
    }
}
