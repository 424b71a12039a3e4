//! Confines the effect of a stored object that cannot be parsed to that object.

use husk_api::deep_json::KEPT_DEPTH;
use husk_api::object::Object as ApiObject;
use husk_api::{deep_json, placeholder};
use husk_apiserver::{NAMESPACES, RESOURCES, is_alias};
use husk_store::{Object, Scope, Store};
use serde_json::{Value, json};

use crate::node_events::NodeEvent;

/// Maximum number of events about unreadable objects at one start. The node's other events share their rate limit.
const MAX_EVENTS: usize = 5;

/// Returns the JSON of a stored object that is in memory: its body or its summary.
fn json(object: &Object) -> &[u8] {
    object.summary().unwrap_or(&object.body)
}

/// Returns the body of a stored object, if it can be served without being parsed.
pub(super) fn intact_body(object: &Object) -> Option<ApiObject> {
    let json = object.summary().map_or_else(|| object.body.clone(), Into::into);
    ApiObject::from_stored(json, object.version).filter(ApiObject::is_well_formed)
}

/// Returns the body of a stored object, or a placeholder if it is not an API object.
pub(super) fn body_or_placeholder(object: &Object) -> Value {
    match deep_json::parse(json(object)) {
        Ok(body) if is_well_formed(&body) => body,
        Ok(_) => new_placeholder(object, "it does not have the structure of an API object"),
        Err(error) => new_placeholder(object, &error.to_string()),
    }
}

/// Logs each stored object that cannot be read completely, and returns node events for the first few.
pub(crate) fn report(store: &Store) -> Vec<NodeEvent> {
    let stored = RESOURCES
        .iter()
        .filter(|resource| !is_alias(resource))
        .flat_map(|resource| store.list(Scope { resource: &resource.qualified(), namespace: None }).objects);

    let mut events = Vec::new();
    for object in stored.filter(|object| intact_body(object).is_none_or(|body| body.is_placeholder())) {
        let problem = match serde_json::from_slice(json(&object)) {
            Ok(body) if is_well_formed(&body) && !placeholder::is_placeholder(&body) => continue,
            _ => placeholder::problem(&body_or_placeholder(&object)),
        };
        let message = problem.unwrap_or_else(|| {
            format!("{} is nested too deeply, so only {KEPT_DEPTH} levels are read; replace or delete it", object.key)
        });
        tracing::error!("{message}");
        events.push(NodeEvent::warning("ObjectUnreadable", message));
    }
    events.truncate(MAX_EVENTS);
    events
}

pub(super) fn is_well_formed(body: &Value) -> bool {
    ApiObject::from_value(body).is_well_formed()
}

/// Builds a placeholder from the key and the uid, which the store keeps outside the body. The uid keeps the garbage
/// collector from deleting the object's dependents.
fn new_placeholder(object: &Object, cause: &str) -> Value {
    let key = &object.key;
    let mut value = json!({"metadata": {"name": key.name(), "uid": &*object.uid}, placeholder::FIELD: cause});
    if !key.namespace().is_empty() {
        value["metadata"]["namespace"] = key.namespace().into();
    }
    if let Some(resource) = RESOURCES.iter().find(|resource| resource.qualified() == key.resource()) {
        value["apiVersion"] = resource.api_version().into();
        value["kind"] = resource.kind.into();
    }

    if key.resource() == NAMESPACES.plural {
        // The level is unknown, and damage must not admit pods that the namespace used to reject.
        value["metadata"]["labels"] = json!({"pod-security.kubernetes.io/enforce": "restricted"});
        (NAMESPACES.strategy.prepare_create)(&mut value);
        (NAMESPACES.strategy.default)(&mut value);
    }
    value
}
