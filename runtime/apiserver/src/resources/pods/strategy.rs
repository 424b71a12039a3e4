//! The update strategy for pods: which fields each endpoint may change. All other fields keep their old values.
//! The strategy for creating pods is in the parent module.

use std::collections::BTreeSet;

use husk_api::json::items;
use husk_api::{ErrorKind, FieldError, view};
use husk_core::reasons::BUILT_IN_CONDITIONS;
use serde_json::Value;

use crate::resource::Endpoint;
use crate::resources::typed::put;

const CONTAINER_LISTS: [&str; 2] = ["containers", "initContainers"];

/// Resets the fields of `new` that the endpoint may not change. Returns warnings for the client about discarded
/// changes.
pub(super) fn prepare_update(old: &Value, new: &mut Value, endpoint: Endpoint) -> Vec<String> {
    match endpoint {
        Endpoint::Status => status(old, new),
        // The registry has derived the new pod from a binding.
        Endpoint::Binding => Vec::new(),
        Endpoint::EphemeralContainers => {
            let mut containers = new["spec"]["ephemeralContainers"].take();
            append_new_containers(&old["spec"]["ephemeralContainers"], &mut containers);
            with_old(old, new, |spec| put(spec, "ephemeralContainers", containers));
            Vec::new()
        }
        Endpoint::Resize => {
            resize(old, new);
            Vec::new()
        }
        _ => {
            put(new, "status", old["status"].clone());
            let requested = new["spec"]["ephemeralContainers"].take();
            let kept = old["spec"]["ephemeralContainers"].clone();
            let differs = !requested.is_null() && requested != kept;
            put(&mut new["spec"], "ephemeralContainers", kept);
            let warning = "spec.ephemeralContainers: not changed: use the subresource ephemeralcontainers";
            if differs { vec![warning.into()] } else { Vec::new() }
        }
    }
}

/// Moves new ephemeral containers after the existing ones, which keep their order. A strategic merge patch puts new items
/// first, but the kubelet identifies a container by its position.
fn append_new_containers(old: &Value, new: &mut Value) {
    let (Some(old), Some(new)) = (old.as_array(), new.as_array_mut()) else { return };

    new.sort_by_cached_key(|container| {
        old.iter().position(|existing| existing["name"] == container["name"]).unwrap_or(old.len())
    });
}

/// Replaces `new` with a copy of `old` whose spec has been modified by `set`.
fn with_old(old: &Value, new: &mut Value, set: impl FnOnce(&mut Value)) {
    let mut kept = old.clone();
    set(&mut kept["spec"]);
    *new = kept;
}

/// Keeps only the resource changes. If the containers differ, the new spec is kept so that validation rejects it.
fn resize(old: &Value, new: &mut Value) {
    let names = |pod: &Value| {
        CONTAINER_LISTS
            .map(|list| items(&pod["spec"][list]).iter().map(|item| item["name"].clone()).collect::<Vec<_>>())
    };
    if names(old) != names(new) {
        return put(new, "status", old["status"].clone());
    }
    let requested = new["spec"].take();
    with_old(old, new, |spec| {
        put(spec, "resources", requested["resources"].clone());
        for list in CONTAINER_LISTS {
            let containers = spec.get_mut(list).and_then(Value::as_array_mut);
            for (container, requested) in containers.into_iter().flatten().zip(items(&requested[list])) {
                for field in ["resources", "resizePolicy"] {
                    put(container, field, requested[field].clone());
                }
            }
        }
    });
}

/// Keeps the changes to the metadata, the conditions, the message and the reason (COND-05). The node owns the rest of the status.
fn status(old: &Value, new: &mut Value) -> Vec<String> {
    let mut requested = new["status"].take();
    let mut kept = old["status"].clone();
    let mut conditions = items(&requested["conditions"]).to_vec();
    // A built-in condition that the request omits is kept, so that replacing the list does not make the pod unready.
    let built_in = items(&kept["conditions"]).iter().filter(|condition| is_built_in(condition));
    let mut seen = BTreeSet::new();
    let mut merged: Vec<Value> = built_in
        .filter(|current| seen.insert(current["type"].to_string()))
        .map(|current| match conditions.iter().position(|condition| condition["type"] == current["type"]) {
            Some(index) => conditions.remove(index),
            None => current.clone(),
        })
        .collect();
    merged.append(&mut conditions);
    let mut rest = kept.clone();
    if !merged.is_empty() || !kept["conditions"].is_null() {
        put(&mut kept, "conditions", merged.into());
    }
    for field in ["message", "reason"] {
        put(&mut kept, field, requested[field].clone());
    }
    for field in ["conditions", "message", "reason"] {
        put(&mut requested, field, Value::Null);
        put(&mut rest, field, Value::Null);
    }
    put(new, "spec", old["spec"].clone());
    put(&mut new["metadata"], "ownerReferences", old["metadata"]["ownerReferences"].clone());
    put(new, "status", kept);
    let warning = "status: not changed except for conditions, message and reason; the node owns the other fields";
    let is_empty = requested.as_object().is_none_or(serde_json::Map::is_empty);
    if is_empty || requested == rest { Vec::new() } else { vec![warning.into()] }
}

/// Validates a status update.
pub(super) fn validate_status(new: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for (index, condition) in view::Pod::new(new).status().conditions().enumerate() {
        if !matches!(condition.status(), "True" | "False" | "Unknown") {
            let detail = "supported values: \"False\", \"True\", \"Unknown\"".into();
            let field = format!("status.conditions[{index}].status");
            errors.push(FieldError { field, kind: ErrorKind::NotSupported, detail });
        }
    }
    errors
}

fn is_built_in(condition: &Value) -> bool {
    BUILT_IN_CONDITIONS.contains(&view::PodCondition::new(condition).type_())
}
