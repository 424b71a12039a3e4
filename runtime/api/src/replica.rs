//! The marks of a *replica*: the node's copy of an object of the cluster that it has joined.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;

/// The annotation that marks a replica. Only the agent sets it.
pub const ANNOTATION: &str = "husk.dev/replica";

/// The finalizer that keeps the replica of a pod, with its final status, until the cluster has removed the pod.
pub const FINALIZER: &str = "husk.dev/replica";

/// The annotation of a pod that the node starts again after an eviction. The replica of a pod with the restart policy
/// Always has it until the pod has a terminal phase in the cluster.
#[doc(hidden)]
pub const RESTART_IF_EVICTED: &str = "husk.dev/restart-if-evicted";

/// The annotation that marks a static pod, whose manifest may contain any other annotation.
const CONFIG_SOURCE: &str = "kubernetes.io/config.source";

/// Returns whether an object is a replica.
pub fn is_replica(object: &Value) -> bool {
    let annotations = &object["metadata"]["annotations"];
    annotations[ANNOTATION].is_string() && annotations[CONFIG_SOURCE].is_null()
}

/// Returns whether metadata is that of a replica.
pub fn is_replica_metadata(metadata: &ObjectMeta) -> bool {
    metadata.annotations.as_ref().is_some_and(|all| all.contains_key(ANNOTATION) && !all.contains_key(CONFIG_SOURCE))
}
