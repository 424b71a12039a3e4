//! Accessors for objects in JSON form. They accept any value, so that a malformed object cannot cause a panic.

use serde_json::Value;

use crate::view;

/// Go's zero time, which stands for an unset time in a typed object. Kubernetes encodes it as null.
pub const ZERO_TIME: &str = "0001-01-01T00:00:00Z";

/// Returns a JSON string, or `""` for any other value.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the items of a JSON array, or none for any other value.
pub fn items(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Like [`items`], for changing a field that may be missing.
pub(crate) fn items_mut(value: Option<&mut Value>) -> &mut [Value] {
    value.and_then(Value::as_array_mut).map(Vec::as_mut_slice).unwrap_or_default()
}

/// Returns the strings of a JSON array.
pub fn texts(value: &Value) -> Vec<&str> {
    items(value).iter().map(text).collect()
}

/// Returns an object's `metadata.name`.
pub fn name(object: &Value) -> &str {
    view::meta(object).name()
}

/// Returns an object's `metadata.uid`.
pub fn uid(object: &Value) -> &str {
    view::meta(object).uid()
}

/// Returns whether an object is being deleted.
pub fn is_terminating(object: &Value) -> bool {
    view::meta(object).is_terminating()
}

/// Returns whether a pod's phase is terminal.
pub fn has_finished(pod: &Value) -> bool {
    view::Pod::new(pod).has_finished()
}
