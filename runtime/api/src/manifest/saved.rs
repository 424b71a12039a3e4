//! Removal of the fields that a server has set, so that the output of `kubectl get -o yaml` is a usable manifest.

use serde_json::Value as Json;

/// The metadata fields that a server sets.
const SERVER_METADATA: [&str; 8] = [
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "generation",
    "managedFields",
    "resourceVersion",
    "selfLink",
    "uid",
];

/// The labels that a server derives from the UID of a Job.
const JOB_UID_LABELS: [&str; 2] = ["batch.kubernetes.io/controller-uid", "controller-uid"];

/// Removes the fields that a server sets or ignores when it creates an object.
pub(super) fn remove_server_fields(object: &mut Json, is_namespaced: bool) {
    let uid = object["metadata"]["uid"].clone();
    let is_generated = |label: &&str| object["spec"]["selector"]["matchLabels"][label] == uid;
    let has_generated_selector = uid.is_string() && JOB_UID_LABELS.iter().any(is_generated);
    if object["kind"] == "Job" && object["spec"]["manualSelector"] != true && has_generated_selector {
        remove(object, "/spec", &["selector"]);
        remove(object, "/metadata/labels", &JOB_UID_LABELS);
        remove(object, "/spec/template/metadata/labels", &JOB_UID_LABELS);
    }
    remove(object, "", &["status"]);
    remove(object, "/metadata", &SERVER_METADATA);
    if !is_namespaced {
        remove(object, "/metadata", &["namespace"]);
    }
}

fn remove(object: &mut Json, pointer: &str, fields: &[&str]) {
    if let Some(map) = object.pointer_mut(pointer).and_then(Json::as_object_mut) {
        map.retain(|key, _| !fields.contains(&key.as_str()));
    }
}
