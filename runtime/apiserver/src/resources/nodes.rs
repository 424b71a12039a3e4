//! Definition of the `nodes` resource for the generic request handlers.

use husk_api::{ErrorKind, FieldError, view};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use serde_json::Value;

use super::typed::{self, age, or, text_row};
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

fn row(object: &Value, now: Timestamp) -> Vec<Value> {
    let node = view::Node::new(object);
    let mut status = match node.status().conditions().find(|condition| condition.type_() == "Ready") {
        Some(ready) if ready.status() == "True" => "Ready".to_owned(),
        Some(_) => "NotReady".into(),
        None => "Unknown".into(),
    };
    if node.spec().unschedulable() == Some(true) {
        status.push_str(",SchedulingDisabled");
    }

    let roles: Vec<&str> = node.meta().labels().keys().filter_map(|key| key.strip_prefix(ROLE_PREFIX)).collect();
    let address = |kind: &str| node.status().addresses().find(|it| it.type_() == kind).map_or(NONE, |it| it.address());
    let info = node.status().node_info();
    text_row(&[
        node.meta().name(),
        &status,
        or(&roles.join(","), NONE),
        &age(object, now),
        info.kubelet_version(),
        address("InternalIP"),
        address("ExternalIP"),
        or(info.os_image(), UNKNOWN),
        or(info.kernel_version(), UNKNOWN),
        or(info.container_runtime_version(), UNKNOWN),
    ])
}
