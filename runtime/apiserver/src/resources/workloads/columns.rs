//! The table columns and cells that the workload kinds share.

use husk_api::view;
use jiff::Timestamp;
use serde_json::Value;

use super::template;
use crate::resource::Column;
use crate::resources::network::label_pairs;
use crate::resources::typed::{age, or};

pub(super) const NAME: Column = Column::text("Name", "Name of the object");
pub(super) const AGE: Column = Column::text("Age", "Time since creation");
pub(super) const CONTAINERS: Column = Column::wide("Containers", "Names of the containers in the template");
pub(super) const IMAGES: Column = Column::wide("Images", "Images of the containers in the template");
pub(super) const SELECTOR: Column = Column::wide("Selector", "Labels of the pods that the object manages");

/// The columns of ReplicaSets and ReplicationControllers.
pub(super) const REPLICAS: &[Column] = &[
    NAME,
    Column::number("Desired", "Desired number of pods"),
    Column::number("Current", "Number of pods"),
    Column::number("Ready", "Number of ready pods"),
    AGE,
    CONTAINERS,
    IMAGES,
    SELECTOR,
];

pub(super) fn replicas_row(object: &Value, now: Timestamp) -> Vec<Value> {
    let cells = ["/spec/replicas", "/status/replicas", "/status/readyReplicas"].map(|at| count(object, at).into());
    row(object, &cells, now)
}

/// Returns a row of the name, `cells`, the age, the containers, the images and the selector.
pub(super) fn row(object: &Value, cells: &[Value], now: Timestamp) -> Vec<Value> {
    let mut row = vec![view::meta(object).name().into()];
    row.extend_from_slice(cells);
    row.push(age(object, now).into());
    row.extend(containers(object));
    row.push(or(&selector(object), "<none>").into());
    row
}

/// Returns the cells with the names and the images of the containers in the template.
pub(super) fn containers(object: &Value) -> [Value; 2] {
    let containers = view::PodTemplateSpec::new(template::get(object)).spec().containers();
    let (names, images): (Vec<&str>, Vec<&str>) = containers.map(|it| (it.name(), it.image())).unzip();
    [names.join(",").into(), images.join(",").into()]
}

/// Returns the number at a JSON pointer, or 0 if it is absent.
pub(super) fn count(object: &Value, pointer: &str) -> i64 {
    object.pointer(pointer).and_then(Value::as_i64).unwrap_or(0)
}

/// Formats the ready and the desired number of pods, as in `2/3`.
pub(super) fn ready(object: &Value) -> Value {
    format!("{}/{}", count(object, "/status/readyReplicas"), count(object, "/spec/replicas")).into()
}

/// Formats a workload's selector in the syntax of the `labelSelector` query parameter.
pub(super) fn selector(object: &Value) -> String {
    let written = view::ReplicaSet::new(object).spec().selector();
    if object["kind"] == "ReplicationController" {
        return label_pairs(view::ReplicationController::new(object).spec().selector()).join(",");
    }
    let selector = written.is_set().then(|| husk_api::selector(written).ok()).flatten();
    selector.map(|selector| selector.to_string()).unwrap_or_default()
}
