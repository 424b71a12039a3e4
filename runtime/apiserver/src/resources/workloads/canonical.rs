//! The canonical JSON form of a workload's spec.
//!
//! Go clients drop empty optional values and add `resources: {}` to each container when they send an object back, as
//! `kubectl rollout undo` does. Storing that form from the start keeps such a round trip from changing the template,
//! which would start a rollout.

use serde_json::{Value, json};

/// Fields for which `false`, 0 or an empty string is equivalent to unset.
const OMITTED_IF_ZERO: [&str; 29] = [
    "containerName",
    "effect",
    "host",
    "hostIP",
    "hostIPC",
    "hostNetwork",
    "hostPID",
    "hostPort",
    "hostname",
    "initialDelaySeconds",
    "key",
    "medium",
    "minReadySeconds",
    "name",
    "nodeName",
    "operator",
    "paused",
    "prefix",
    "priorityClassName",
    "readOnly",
    "serviceAccount",
    "serviceAccountName",
    "stdin",
    "stdinOnce",
    "subPath",
    "subPathExpr",
    "subdomain",
    "tty",
    "workingDir",
];

/// Maps with arbitrary keys. An empty one is equivalent to unset.
const MAPS: [&str; 9] = [
    "annotations",
    "labels",
    "limits",
    "matchLabels",
    "nodeSelector",
    "overhead",
    "requests",
    "userAnnotations",
    "volumeAttributes",
];

/// Brings a decoded value into the canonical form. `field` is the name of the field or list that holds it.
pub(super) fn apply(value: &mut Value, field: &str) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| apply(item, field)),
        // A ReplicationController's selector and a FlexVolume's options are maps too.
        Value::Object(_) if MAPS.contains(&field) || matches!(field, "selector" | "options") => {}
        Value::Object(fields) => {
            fields.retain(|name, value| {
                apply(value, name);
                !is_omitted(field, name, value)
            });
            if matches!(field, "containers" | "initContainers") {
                fields.entry("resources").or_insert_with(|| json!({}));
            }
        }
        _ => {}
    }
}

fn is_omitted(parent: &str, name: &str, value: &Value) -> bool {
    match value {
        Value::Array(items) => items.is_empty(),
        Value::Object(entries) => entries.is_empty() && MAPS.contains(&name),
        _ => {
            let is_optional =
                OMITTED_IF_ZERO.contains(&name) || name == "value" && matches!(parent, "env" | "tolerations");
            is_optional && (*value == false || *value == 0 || *value == "")
        }
    }
}
