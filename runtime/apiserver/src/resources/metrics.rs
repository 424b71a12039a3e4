//! The read-only resource metrics of pods and the node
//! (<https://kubernetes.io/docs/reference/external-api/metrics.v1beta1/>).

use husk_core::quantity::Quantity;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::typed::{self, text};
use crate::resource::{Column, Resource};

/// Metrics are read-only. No history is kept, so they cannot be watched.
const VERBS: &[&str] = &["get", "list"];

/// Resource usage of pods.
pub static POD_METRICS: Resource = Resource {
    kind: "PodMetrics",
    plural: "pods",
    namespaced: true,
    columns: &[
        Column::text("Name", "Name of the pod"),
        Column::text("CPU", "CPU usage in cores"),
        Column::text("Memory", "Memory usage in bytes"),
        Column::text("Window", "Length of the measurement window"),
    ],
    row: pod_row,
    ..METRICS
};

/// Resource usage of the node.
pub static NODE_METRICS: Resource = Resource {
    kind: "NodeMetrics",
    plural: "nodes",
    namespaced: false,
    columns: &[
        Column::text("Name", "Name of the node"),
        Column::text("CPU", "CPU usage in cores"),
        Column::text("Memory", "Memory usage in bytes"),
        Column::text("Window", "Length of the measurement window"),
    ],
    row: node_row,
    ..METRICS
};

const METRICS: Resource = Resource {
    group: "metrics.k8s.io",
    version: "v1beta1",
    kind: "",
    plural: "",
    singular: "",
    short_names: &[],
    namespaced: false,
    categories: &[],
    verbs: VERBS,
    subresources: &[],
    strategy: typed::READ_ONLY,
    lists: &[],
    columns: &[],
    row: node_row,
    selectable: &[],
};

fn pod_row(metrics: &Value, _: Timestamp) -> Vec<Value> {
    let containers = metrics["containers"].as_array().into_iter().flatten();
    row(metrics, containers.map(|container| &container["usage"]).collect())
}

fn node_row(metrics: &Value, _: Timestamp) -> Vec<Value> {
    row(metrics, vec![&metrics["usage"]])
}

fn row(metrics: &Value, usages: Vec<&Value>) -> Vec<Value> {
    let sum = |resource: &str| {
        let amounts = usages.iter().filter_map(|usage| Quantity::parse(usage[resource].as_str()?).ok());
        amounts.reduce(|sum, more| sum.checked_add(&more).unwrap_or(sum)).unwrap_or(Quantity::ZERO).to_string()
    };
    let [name, window] = ["/metadata/name", "/window"].map(|pointer| json!(text(metrics, pointer, "")));
    vec![name, json!(sum("cpu")), json!(sum("memory")), window]
}
