//! The parts of API objects that are kept only in memory and recomputed after each start, so that their frequent
//! changes do not wear the flash. The store holds them in place of a status.

use std::sync::Arc;

use husk_api::object::{Object, encode};
use husk_api::view;
use serde_json::{Map, Value};

/// Resources whose status is volatile.
const WITH_VOLATILE_STATUS: [&str; 5] =
    ["nodes", "poddisruptionbudgets.policy", "pods", "resourcequotas", "tokens.cluster.husk.dev"];
/// Resources of which a part of the status is volatile.
const WITH_SPLIT_STATUS: [(&str, Durable); 6] = [
    ("daemonsets.apps", Durable::Only(&["collisionCount"])),
    ("deployments.apps", Durable::Only(&["collisionCount"])),
    ("jobs.batch", Durable::AllBut(&["active", "ready", "terminating"])),
    ("replicasets.apps", Durable::Only(&[])),
    ("replicationcontrollers", Durable::Only(&[])),
    ("statefulsets.apps", Durable::Only(&["collisionCount", "currentRevision", "updateRevision"])),
];
/// Resources whose [`ENDPOINT_FIELDS`] are volatile in the objects that a controller derives.
const ENDPOINT_RESOURCES: [&str; 2] = ["endpoints", "endpointslices.discovery.k8s.io"];
/// The fields that change with the readiness of pods.
const ENDPOINT_FIELDS: [&str; 3] = ["subsets", "endpoints", "ports"];

/// The labels with which the controllers mark the endpoints that they derive, and their values.
const DERIVED: [(&str, &str); 3] = [
    ("endpoints.kubernetes.io/managed-by", "endpoint-controller"),
    ("endpointslice.kubernetes.io/managed-by", "endpointslice-controller.k8s.io"),
    ("endpointslice.kubernetes.io/managed-by", "endpointslicemirroring-controller.k8s.io"),
];

/// The fields of a status that a controller cannot compute again, and that are therefore written to disk.
#[derive(Clone, Copy)]
enum Durable {
    Only(&'static [&'static str]),
    AllBut(&'static [&'static str]),
}

impl Durable {
    fn for_resource(resource: &str) -> Option<Self> {
        WITH_SPLIT_STATUS.iter().find(|(name, _)| *name == resource).map(|(_, durable)| *durable)
    }

    fn contains(self, field: &str) -> bool {
        match self {
            Self::Only(fields) => fields.contains(&field),
            Self::AllBut(fields) => !fields.contains(&field),
        }
    }
}

/// Returns whether an object with these labels is an Endpoints or EndpointSlice that a controller has derived.
pub(super) fn is_derived(resource: &str, labels: view::Map<'_, &str>) -> bool {
    ENDPOINT_RESOURCES.contains(&resource) && DERIVED.iter().any(|(label, value)| labels.get(label) == Some(*value))
}

/// Returns whether no part of a resource's status is ever in the body.
pub(super) fn has_separate_status(resource: &str) -> bool {
    match Durable::for_resource(resource) {
        Some(durable) => matches!(durable, Durable::Only([])),
        None => resource != "nodes" && WITH_VOLATILE_STATUS.contains(&resource),
    }
}

/// Removes the volatile part from an object and returns it.
pub(super) fn split_off(resource: &str, object: &mut Value) -> Option<Value> {
    if WITH_VOLATILE_STATUS.contains(&resource) {
        let status = object.as_object_mut()?.remove("status")?;
        // The agent cannot compute the extended resources that clients have added to a Node.
        let capacity = status["capacity"].as_object().filter(|_| resource == "nodes");
        for (name, amount) in capacity.into_iter().flatten().filter(|(name, _)| name.contains('/')) {
            object["status"]["capacity"][name] = amount.clone();
        }
        return Some(status);
    }
    let mut part = Map::new();
    if let Some(durable) = Durable::for_resource(resource) {
        if let Some(Value::Object(status)) = object.as_object_mut()?.remove("status") {
            for (field, value) in status {
                if durable.contains(&field) {
                    object["status"][field] = value;
                } else {
                    part.insert(field, value);
                }
            }
        }
        return Some(part.into());
    }
    if is_derived(resource, view::meta(object).labels()) {
        if let Some(generation) = object["metadata"].get_mut("generation") {
            part.insert("generation".into(), std::mem::replace(generation, 1.into()));
        }
        let fields = object.as_object_mut()?;
        part.extend(ENDPOINT_FIELDS.iter().filter_map(|name| fields.remove_entry(*name)));
    }
    // An empty part replaces that of an object that a user has taken over.
    ENDPOINT_RESOURCES.contains(&resource).then(|| part.into())
}

/// Restores the part that [`split_off`] has removed.
pub(super) fn merge(resource: &str, body: Object, part: &Arc<[u8]>) -> Object {
    // This process has written the part, and has checked that it can be parsed.
    let fields = |json: &[u8]| match serde_json::from_slice(json) {
        Ok(Value::Object(fields)) => fields,
        _ => Map::new(),
    };

    if ENDPOINT_RESOURCES.contains(&resource) {
        let mut object = body.to_value();
        for (name, value) in fields(part) {
            let parent = if name == "generation" { &mut object["metadata"] } else { &mut object };
            parent[name] = value;
        }
        return Object::from_value(&object);
    }

    if body.status_bytes().is_empty() || Durable::for_resource(resource).is_none() {
        return body.with_status(Some(part.clone()));
    }

    let mut status = fields(part);
    status.extend(fields(body.status_bytes()));
    body.with_status(Some(encode(&status.into()).into()))
}
