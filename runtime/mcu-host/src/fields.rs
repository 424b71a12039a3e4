//! Pod fields that a board does not support.

use serde_json::Value;

const NETWORK: &str = "a board has no network: remove the field";
const HANDLER: &str = "a board has no network: use `exec`, with a function of the module or with `[husk, ready]`";
const FILES: &str = "a board has no files: remove the field, and let containers communicate through mailboxes";
const PLACEMENT: &str = "a bundle runs on the board that it is applied to: remove the field";

const POD_FIELDS: &[(&str, &str)] = &[
    ("volumes", FILES),
    ("hostNetwork", NETWORK),
    ("hostAliases", NETWORK),
    ("dnsConfig", NETWORK),
    ("nodeName", PLACEMENT),
    ("nodeSelector", PLACEMENT),
    ("affinity", PLACEMENT),
    ("schedulingGates", PLACEMENT),
    ("schedulingGroup", PLACEMENT),
    ("topologySpreadConstraints", PLACEMENT),
    ("readinessGates", "pod conditions cannot be set on a board: remove the field"),
    ("resources.limits.memory", "on a board each container has its own memory: set the limit on the containers"),
];

const HANDLERS: [&str; 5] =
    ["livenessProbe", "readinessProbe", "startupProbe", "lifecycle.postStart", "lifecycle.preStop"];

/// Returns the unsupported fields that a pod sets, each with its path and the reason.
pub(crate) fn unsupported(pod: &Value) -> Vec<(String, &'static str)> {
    let mut paths: Vec<_> = POD_FIELDS.iter().map(|(field, why)| (format!("spec.{field}"), *why)).collect();
    for list in ["initContainers", "containers"] {
        for index in 0..pod["spec"][list].as_array().map_or(0, Vec::len) {
            paths.push((format!("spec.{list}[{index}].ports"), NETWORK));
            for handler_type in ["httpGet", "tcpSocket", "grpc"] {
                paths.extend(
                    HANDLERS.map(|handler| (format!("spec.{list}[{index}].{handler}.{handler_type}"), HANDLER)),
                );
            }
        }
    }
    let pointer = |path: &str| format!("/{}", path.replace(['.', '['], "/").replace(']', ""));
    let is_set = |value: &Value| !["false", "\"\"", "[]", "{}"].contains(&&*value.to_string());
    paths.retain(|(path, _)| pod.pointer(&pointer(path)).is_some_and(is_set));
    paths
}
