//! Pod fields that a board does not support.

use serde_json::Value;

const NETWORK: &str = "a guest on a board cannot accept connections, and has no network of its own: remove the field";
const HANDLER: &str =
    "a guest on a board cannot accept connections: use `exec`, with a function of the module or with `[husk, ready]`";
const FILES: &str = "a board has no files: remove the field, and let containers communicate through mailboxes";
const PLACEMENT: &str = "a bundle runs on the board that it is applied to: remove the field";

const POD_FIELDS: &[(&str, &str)] = &[
    ("hostNetwork", NETWORK),
    ("readinessGates", "pod conditions cannot be set on a board: remove the field"),
    ("resources.limits.memory", "on a board each container has its own memory: set the limit on the containers"),
];

/// The fields that a gateway or a scheduler implements.
const GATEWAY_FIELDS: &[(&str, &str)] = &[
    ("volumes", FILES),
    ("hostAliases", NETWORK),
    ("dnsConfig", NETWORK),
    ("nodeName", PLACEMENT),
    ("nodeSelector", PLACEMENT),
    ("affinity", PLACEMENT),
    ("schedulingGates", PLACEMENT),
    ("schedulingGroup", PLACEMENT),
    ("topologySpreadConstraints", PLACEMENT),
];

/// The mount that a cluster adds to every container. A guest on a board does without it.
const ACCOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The way in which a pod reaches a board.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// In a signed bundle.
    Bundle,
    /// From the API of a gateway.
    Gateway,
}

const HANDLERS: [&str; 5] =
    ["livenessProbe", "readinessProbe", "startupProbe", "lifecycle.postStart", "lifecycle.preStop"];

/// Returns the unsupported fields that a pod sets, each with its path and the reason.
pub fn unsupported(pod: &Value, origin: Origin) -> Vec<(String, &'static str)> {
    let fields = GATEWAY_FIELDS.iter().filter(|_| origin == Origin::Bundle).chain(POD_FIELDS);
    let mut paths: Vec<_> = fields.map(|(field, why)| (format!("spec.{field}"), *why)).collect();
    for list in ["initContainers", "containers"] {
        for index in 0..pod["spec"][list].as_array().map_or(0, Vec::len) {
            paths.push((format!("spec.{list}[{index}].ports"), NETWORK));

            let mounts = husk_api::json::items(&pod["spec"][list][index]["volumeMounts"]);
            if origin == Origin::Gateway && mounts.iter().any(|mount| mount["mountPath"] != ACCOUNT_PATH) {
                paths.push((format!("spec.{list}[{index}].volumeMounts"), FILES));
            }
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
