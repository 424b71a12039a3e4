//! The marks of a *replica*: the node's copy of an object of the cluster that it has joined.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;

use crate::view;

/// The annotation that marks a replica. Only the agent sets it.
pub const ANNOTATION: &str = "husk.dev/replica";

/// The finalizer that keeps the replica of a pod, with its final status, until the cluster has removed the pod.
pub const FINALIZER: &str = "husk.dev/replica";

/// The annotation of a pod that the node starts again after an eviction. The replica of a pod with the restart policy
/// Always has it until the pod has a terminal phase in the cluster.
pub const RESTART_IF_EVICTED: &str = "husk.dev/restart-if-evicted";

/// The annotation that marks a static pod, whose manifest may contain any other annotation.
pub(crate) const CONFIG_SOURCE: &str = "kubernetes.io/config.source";

/// Returns whether an object is a replica.
pub fn is_replica(object: &Value) -> bool {
    has_replica_mark(view::meta(object))
}

/// Like [`is_replica`], for a view of the metadata.
pub fn has_replica_mark(meta: view::ObjectMeta<'_>) -> bool {
    let annotations = meta.annotations().json();
    annotations.get(ANNOTATION).as_str().is_some() && !annotations.get(CONFIG_SOURCE).is_set()
}

/// Returns whether metadata is that of a replica.
pub fn is_replica_metadata(metadata: &ObjectMeta) -> bool {
    metadata.annotations.as_ref().is_some_and(|all| all.contains_key(ANNOTATION) && !all.contains_key(CONFIG_SOURCE))
}

/// The annotation of a pod that keeps running after its deletion, until its successor can start. The value is `true`, or
/// the time for which the node waits for a successor to appear.
pub const HAND_OVER: &str = "husk.dev/hand-over";

/// The annotation of a replica that runs on under [`HAND_OVER`], although the cluster has deleted its pod.
pub const HELD: &str = "husk.dev/held";

/// The annotation with the address at which the pods on the same device reach a pod of the cluster.
pub const LOCAL_IP: &str = "husk.dev/local-ip";

/// The annotation of a Node with the name of the Secret that holds its settings document.
pub const SETTINGS: &str = "husk.dev/settings";

/// The annotation of a Node that counts the requests for settings. A higher number repeats a reverted trial.
pub const SETTINGS_ATTEMPT: &str = "husk.dev/settings-attempt";

/// The namespace of the Secrets with settings documents.
pub const SETTINGS_NAMESPACE: &str = "husk-system";

/// The key of the document in such a Secret.
pub const SETTINGS_KEY: &str = "settings.json";

/// The annotation in which a Node reports its keys, CAs and settings, in JSON.
pub const DEVICE: &str = "husk.dev/device";
