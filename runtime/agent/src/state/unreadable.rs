//! Confines the effect of a stored object that cannot be parsed to that object, and keeps new ones out of the store.

use husk_api::internal::deep_json::{self, KEPT_DEPTH};
use husk_api::internal::placeholder;
use husk_apiserver::internal::is_alias;
use husk_apiserver::{NAMESPACES, RESOURCES, StorageError};
use husk_store::{Object, Scope, Store};
use serde_json::{Value, json};

use crate::node_events::NodeEvent;

/// Maximum number of events about unreadable objects at one start. The node's other events share their rate limit.
const MAX_EVENTS: usize = 5;

/// Returns the body of a stored object, or a placeholder if it is not an API object.
pub(super) fn body_or_placeholder(object: &Object) -> Value {
    match deep_json::parse(&object.body) {
        Ok(body) if is_well_formed(&body) => body,
        Ok(_) => new_placeholder(object, "it does not have the structure of an API object"),
        Err(error) => new_placeholder(object, &error.to_string()),
    }
}

/// The text of a part of an object, and the value that it parses to.
pub(super) struct ReadBack {
    pub(super) text: Vec<u8>,
    pub(super) value: Value,
}

/// Serializes a part of an object for the store, and checks that the text can be parsed again.
pub(super) fn read_back(part: &Value) -> Result<ReadBack, StorageError> {
    let checked =
        serde_json::to_vec(part).and_then(|text| serde_json::from_slice(&text).map(|value| ReadBack { text, value }));
    checked.map_err(|error| {
        StorageError::Failed(format!(
            "the object was not stored, because it could not be read back: {error}; simplify it"
        ))
    })
}

/// Logs each stored object that cannot be read completely, and returns node events for the first few.
pub(crate) fn report(store: &Store) -> Vec<NodeEvent> {
    let stored = RESOURCES
        .iter()
        .filter(|resource| !is_alias(resource))
        .flat_map(|resource| store.list(Scope { resource: &resource.qualified(), namespace: None }).objects);

    let mut events = Vec::new();
    for object in stored {
        let problem = match serde_json::from_slice(&object.body) {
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

/// Returns whether the maps that the agent writes to are maps. Indexing a value of another type would panic.
pub(super) fn is_well_formed(body: &Value) -> bool {
    let metadata = &body["metadata"];
    let optional = [&body["spec"], &body["status"], &metadata["labels"], &metadata["annotations"]];
    metadata.is_object() && optional.iter().all(|map| map.is_object() || map.is_null())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_text_is_not_stored() {
        let nested = |levels| (0..levels).fold(json!(0), |inner, _| json!([inner]));
        assert!(read_back(&nested(deep_json::MAX_READABLE_DEPTH)).is_ok());
        assert!(read_back(&nested(deep_json::MAX_READABLE_DEPTH + 1)).is_err());
    }
}
