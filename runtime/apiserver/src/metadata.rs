//! Helpers for the `metadata` of objects: timestamps, labels and deletion state.

use husk_api::object::Object;
use husk_api::view;
use husk_api::view::{Json, ObjectMeta};
use husk_core::selector::Labels;
use husk_core::time::Instant;
use jiff::Timestamp;
use serde_json::Value;

/// Returns the current time, truncated to whole seconds like all API times.
pub(crate) fn now() -> Timestamp {
    let now = Timestamp::now();
    Timestamp::from_second(now.as_second()).unwrap_or(now)
}

/// Sets the UID and the creation timestamp of a new object.
pub(crate) fn set_identity(object: &mut Value) {
    object["metadata"]["uid"] = uuid::Uuid::new_v4().to_string().into();
    object["metadata"]["creationTimestamp"] = now().to_string().into();
}

/// Removes fields from the object's metadata.
pub(crate) fn remove_metadata(object: &mut Value, fields: &[&str]) {
    if let Some(metadata) = object["metadata"].as_object_mut() {
        for field in fields {
            metadata.remove(*field);
        }
    }
}

/// Removes an object's `managedFields`, and returns them or null.
pub(crate) fn take_managed_fields(object: &mut Value) -> Value {
    let metadata = object.get_mut("metadata").and_then(Value::as_object_mut);
    metadata.and_then(|metadata| metadata.remove("managedFields")).unwrap_or_default()
}

/// Removes the owner references that repeat an earlier one.
pub(crate) fn remove_duplicate_owners(object: &mut Value) {
    if let Some(Value::Array(references)) = object.pointer_mut("/metadata/ownerReferences") {
        let mut seen = std::collections::HashSet::new();
        references.retain(|reference| seen.insert(reference.to_string()));
    }
}

/// Returns whether an object can be removed from storage: it is marked for deletion, with a zero grace period and no
/// finalizers.
pub(crate) fn is_removable(object: &Value) -> bool {
    let object = view::Object::new(object);
    is_finalized(object.kind(), object.meta(), object.spec())
}

/// Like [`is_removable`], for a stored object.
pub(crate) fn can_remove(object: &Object) -> bool {
    is_finalized(object.kind(), object.meta(), object.spec())
}

fn is_finalized(kind: &str, metadata: ObjectMeta<'_>, spec: Json<'_>) -> bool {
    metadata.is_terminating()
        && metadata.deletion_grace_period_seconds().unwrap_or(0) == 0
        && metadata.finalizers().is_empty()
        && (kind != "Namespace" || spec.get("finalizers").items().is_empty())
}

/// Converts a timestamp to the time type of `husk_core`, whose epoch is up to the caller. This crate uses the Unix
/// epoch.
pub(crate) fn instant(time: Timestamp) -> Instant {
    Instant::from_secs(u64::try_from(time.as_second()).unwrap_or(0))
}

/// Converts the core's time to a timestamp, using the Unix epoch.
pub(crate) fn timestamp(instant: Instant) -> Timestamp {
    let seconds = i64::try_from(instant.since_epoch().as_secs()).unwrap_or(i64::MAX);
    Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX)
}

/// Returns the labels of an object.
pub(crate) fn labels(object: &Value) -> Labels {
    let labels = object["metadata"]["labels"].as_object();
    labels.into_iter().flatten().filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect()
}

/// Returns the labels of a stored object.
pub(crate) fn object_labels(object: &Object) -> Labels {
    object.labels().iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}
