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

/// Applies a JSON merge patch (RFC 7386).
pub fn merge_patch(object: &mut Value, patch: &Value) {
    let Value::Object(fields) = patch else { return object.clone_from(patch) };
    if !object.is_object() {
        *object = serde_json::Map::new().into();
    }
    for (key, value) in fields {
        match object.as_object_mut() {
            Some(object) if value.is_null() => drop(object.remove(key)),
            _ => merge_patch(&mut object[key], value),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn merge_patch_matches_rfc_examples() {
        for (object, patch, result) in [
            (json!({"a": "b"}), json!({"a": "c"}), json!({"a": "c"})),
            (json!({"a": "b", "b": "c"}), json!({"a": null}), json!({"b": "c"})),
            (json!({"a": ["b"]}), json!({"a": "c"}), json!({"a": "c"})),
            (json!({"a": {"b": "c"}}), json!({"a": {"b": "d", "c": null}}), json!({"a": {"b": "d"}})),
            (json!({"a": [{"b": "c"}]}), json!({"a": [1]}), json!({"a": [1]})),
            (json!({"e": null}), json!({"a": 1}), json!({"e": null, "a": 1})),
            (json!([1, 2]), json!({"a": "b", "c": null}), json!({"a": "b"})),
            (json!({}), json!({"a": {"bb": {"ccc": null}}}), json!({"a": {"bb": {}}})),
        ] {
            let mut patched = object.clone();
            merge_patch(&mut patched, &patch);
            assert_eq!(patched, result, "{object} with {patch}");
        }
    }
}
