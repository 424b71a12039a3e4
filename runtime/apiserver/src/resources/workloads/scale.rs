//! The `Scale` object, which presents the number of replicas of a workload.

use husk_api::{FieldError, view};
use k8s_openapi::api::autoscaling::v1::Scale;
use serde_json::{Value, json};

use super::columns::{self, AGE, NAME, count};
use super::strategy::negative_field;
use crate::resource::{Column, DecodedObject, NodeInfo, Resource, Strategy};
use crate::resources::typed::{self, age, put};
use crate::types::{Stage, Type, canonicalize};

/// The payload of the scale subresource. It is not a served resource, and is never stored.
pub(crate) static SCALES: Resource = Resource {
    group: "autoscaling",
    version: "v1",
    kind: "Scale",
    plural: "scales",
    singular: "scale",
    short_names: &[],
    namespaced: true,
    categories: &[],
    verbs: &[],
    subresources: &[],
    strategy: Strategy { read, validate, validate_update: |_, new, _, node| validate(new, node), ..typed::READ_ONLY },
    lists: &[],
    columns: &[
        NAME,
        Column::number("Desired", "Desired number of pods"),
        Column::number("Available", "Number of pods"),
        AGE,
    ],
    row: |scale, now| {
        let [desired, current] = ["/spec/replicas", "/status/replicas"].map(|at| count(scale, at).into());
        vec![view::meta(scale).name().into(), desired, current, age(scale, now).into()]
    },
    selectable: &[],
};

/// Returns the `Scale` of a workload.
pub(crate) fn scale_of(workload: &Value) -> Value {
    let mut scale = json!({
        "apiVersion": SCALES.api_version(),
        "kind": SCALES.kind,
        "metadata": {},
        "spec": {"replicas": count(workload, "/spec/replicas")},
        "status": {"replicas": count(workload, "/status/replicas"), "selector": columns::selector(workload)},
    });
    for field in ["name", "namespace", "uid", "resourceVersion", "creationTimestamp"] {
        put(&mut scale["metadata"], field, workload["metadata"][field].clone());
    }
    canonicalize(Type::from_resource(&SCALES), &mut scale, Stage::Stored);
    scale
}

fn read(json: &Value) -> Result<DecodedObject, String> {
    Ok(DecodedObject { object: json.clone(), ..typed::read::<Scale>(json)? })
}

fn validate(scale: &Value, _: &NodeInfo) -> Vec<FieldError> {
    (count(scale, "/spec/replicas") < 0).then(|| negative_field("spec.replicas".into())).into_iter().collect()
}
