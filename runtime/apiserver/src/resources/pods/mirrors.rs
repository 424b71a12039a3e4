//! Mirror pods, which represent static pods in the API. Only the node may create them.

use husk_api::{ErrorKind, FieldError, view};
use serde_json::Value;

/// Annotations that identify a static pod, its file and its version. The node starts nothing for an object with either
/// of the first two, because the pod is already running. It uses the others to recognize a static pod after a restart.
const MIRROR_ANNOTATIONS: [&str; 5] =
    [SOURCE, "kubernetes.io/config.mirror", "kubernetes.io/config.hash", "husk.dev/config.file", STATIC_POD_UID];

const SOURCE: &str = "kubernetes.io/config.source";

/// Annotation with the uid of a static pod, on a mirror pod whose own uid differs because it replaces a deleted mirror.
pub const STATIC_POD_UID: &str = "husk.dev/config.uid";

/// Returns the uid under which the node runs the pod of an object. It differs from `metadata.uid` only for a mirror
/// pod.
pub fn node_pod_uid(object: &Value) -> &str {
    let meta = view::meta(object);
    static_pod_uid(meta).unwrap_or(meta.uid())
}

/// Returns the uid of a mirror pod's static pod, if the mirror has a different one.
pub fn static_pod_uid(meta: view::ObjectMeta<'_>) -> Option<&str> {
    let annotations = meta.annotations();
    annotations.get(STATIC_POD_UID).filter(|_| annotations.contains_key(SOURCE))
}

/// Rejects mirror annotations on a pod that a client creates.
pub(super) fn validate_create(new: &Value) -> Vec<FieldError> {
    forbidden_changes(&MIRROR_ANNOTATIONS, &Value::Null, new)
}

/// Rejects any change to the mirror annotations.
pub(super) fn validate_update(old: &Value, new: &Value) -> Vec<FieldError> {
    let mut errors = forbidden_changes(&MIRROR_ANNOTATIONS, old, new);

    // The pods of a bundle's workloads have this annotation too, but the node reads it only from a mirror pod.
    if annotation(old, SOURCE).is_some() {
        errors.append(&mut forbidden_changes(&["husk.dev/config.images"], old, new));
    }
    errors
}

fn forbidden_changes(keys: &[&str], old: &Value, new: &Value) -> Vec<FieldError> {
    let changed = keys.iter().filter(|key| annotation(old, key) != annotation(new, key));
    changed
        .map(|key| FieldError {
            field: format!("metadata.annotations[{key}]"),
            kind: ErrorKind::Forbidden,
            detail: "only the node sets this annotation, for static pods; do not add, change or remove it".into(),
        })
        .collect()
}

fn annotation<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    view::meta(object).annotations().get(key)
}
