//! Keeps clients and controllers from changing or forging the replicas of a joined cluster's objects.

use husk_api::replica::{ANNOTATION, FINALIZER, is_replica};
use husk_api::view;
use serde_json::Value;

use crate::resource::Resource;
use crate::status::ApiError;

/// Fails if the stored object is a replica.
pub(super) fn check_writable(resource: &Resource, current: &Value) -> Result<(), ApiError> {
    if !is_replica(current) {
        return Ok(());
    }
    let why = "it is a copy of an object in the cluster that this node has joined; change it through the cluster's API server";
    Err(ApiError::forbidden(resource, view::meta(current).name(), why))
}

/// Removes the marks of a replica from a client's object, whose manifest may have been saved from one.
pub(super) fn remove_marks(object: &mut Value) {
    if !is_replica(object) {
        return;
    }
    if let Some(annotations) = object["metadata"]["annotations"].as_object_mut() {
        annotations.remove(ANNOTATION);
    }
    if let Some(Value::Array(finalizers)) = object["metadata"].get_mut("finalizers") {
        finalizers.retain(|finalizer| finalizer != FINALIZER);
    }
}
