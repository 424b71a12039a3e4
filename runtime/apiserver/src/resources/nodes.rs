//! Definition of the `nodes` resource for the generic request handlers.

use husk_api::{ErrorKind, FieldError};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use serde_json::{Value, json};

use super::typed::{self, CREATED, age, text};
use crate::resource::{Column, Endpoint, NodeInfo, Resource, Strategy, Subresource};

const NONE: &str = "<none>";
const UNKNOWN: &str = "<unknown>";
const ROLE_PREFIX: &str = "node-role.kubernetes.io/";

/// The `nodes` resource.
pub static NODES: Resource = Resource {
    short_names: &["no"],
    subresources: &[Subresource::STATUS],
    strategy: Strategy {
        default: default_allocatable,
        prepare_update: typed::keep_status,
        validate_update,
        ..typed::plain::<Node>()
    },
    columns: &[
        Column::text("Name", "Name of the node"),
        Column::text("Status", "Whether the node is ready and schedulable"),
        Column::text("Roles", "Roles of the node"),
        Column::text("Age", "Time since creation"),
        Column::text("Version", "Version of the agent"),
        Column::wide("Internal-IP", "Internal IP address"),
        Column::wide("External-IP", "External IP address"),
        Column::wide("OS-Image", "Operating system"),
        Column::wide("Kernel-Version", "Kernel"),
        Column::wide("Container-Runtime", "Name and version of the container runtime"),
    ],
    row,
    ..typed::resource::<Node>("node")
};

fn default_allocatable(node: &mut Value) {
    if node["status"]["allocatable"].is_null() && node["status"]["capacity"].is_object() {
        node["status"]["allocatable"] = node["status"]["capacity"].clone();
    }
}

fn validate_update(old: &Value, new: &Value, endpoint: Endpoint, node: &NodeInfo) -> Vec<FieldError> {
    let mut errors = typed::validate_update::<Node>(old, new, endpoint, node);
    for field in ["podCIDR", "providerID"] {
        if old["spec"][field].is_string() && old["spec"][field] != new["spec"][field] {
            let detail = format!("node updates may not change {field} except from \"\" to valid");
            errors.push(FieldError { field: format!("spec.{field}"), kind: ErrorKind::Forbidden, detail });
        }
    }
    errors
}

fn row(node: &Value, now: Timestamp) -> Vec<Value> {
    let items = |pointer: &str| node.pointer(pointer).and_then(Value::as_array).cloned().unwrap_or_default();
    let conditions = items("/status/conditions");
    let ready = conditions.iter().find(|condition| condition["type"] == "Ready");
    let mut status = match ready.map(|condition| &condition["status"]) {
        Some(status) if status == "True" => "Ready".to_owned(),
        Some(_) => "NotReady".into(),
        None => "Unknown".into(),
    };
    if node["spec"]["unschedulable"] == true {
        status.push_str(",SchedulingDisabled");
    }
    let labels = node["metadata"]["labels"].as_object();
    let roles: Vec<&str> = labels.into_iter().flatten().filter_map(|(key, _)| key.strip_prefix(ROLE_PREFIX)).collect();
    let addresses = items("/status/addresses");
    let address = |kind: &str| {
        let found = addresses.iter().find(|address| address["type"] == kind);
        found.and_then(|address| address["address"].as_str()).unwrap_or(NONE).to_owned()
    };
    let info = |field: &str| text(node, &format!("/status/nodeInfo/{field}"), UNKNOWN).to_owned();
    vec![
        json!(text(node, "/metadata/name", "")),
        json!(status),
        json!(if roles.is_empty() { NONE.into() } else { roles.join(",") }),
        json!(age(node, CREATED, now)),
        json!(text(node, "/status/nodeInfo/kubeletVersion", "")),
        json!(address("InternalIP")),
        json!(address("ExternalIP")),
        json!(info("osImage")),
        json!(info("kernelVersion")),
        json!(info("containerRuntimeVersion")),
    ]
}
