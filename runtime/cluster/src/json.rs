//! Accessors for objects in JSON form. They accept any value, so that a malformed object cannot cause a panic.

pub(crate) use husk_api::json::{has_finished, is_terminating, items, text, uid as uid_of};
use husk_api::view;
use husk_util::percent_encode;
use jiff::Timestamp;
use serde_json::{Map, Value};

/// The namespace and the name of an object.
pub(crate) type Name = (String, String);

pub(crate) fn fields(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

pub(crate) fn name_of(object: &Value) -> Name {
    name_in(view::meta(object))
}

pub(crate) fn name_in(meta: view::ObjectMeta<'_>) -> Name {
    (meta.namespace().to_owned(), meta.name().to_owned())
}

/// Returns whether a pod in this phase has finished.
pub(crate) fn is_terminal(phase: &str) -> bool {
    matches!(phase, "Succeeded" | "Failed")
}

/// Returns the condition of the given type in a status, or null.
pub(crate) fn condition<'a>(status: &'a Value, kind: &str) -> &'a Value {
    items(&status["conditions"]).iter().find(|condition| condition["type"] == kind).unwrap_or(&Value::Null)
}

/// Returns an object with those of the named fields that `object` has.
pub(crate) fn pick(object: &Value, names: &[&str]) -> Value {
    let picked = fields(object).filter(|(name, _)| names.contains(&name.as_str()));
    Value::Object(picked.map(|(name, value)| (name.clone(), value.clone())).collect())
}

/// Returns whether two values are equal apart from empty fields, which the API server may add or omit.
pub(crate) fn is_equivalent(a: &Value, b: &Value) -> bool {
    without_empty(a) == without_empty(b)
}

fn without_empty(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let fields = fields.iter().map(|(name, value)| (name.clone(), without_empty(value)));
            let fields: Map<String, Value> = fields.filter(|(_, value)| !value.is_null()).collect();
            if fields.is_empty() { Value::Null } else { Value::Object(fields) }
        }
        Value::Array(items) if items.is_empty() => Value::Null,
        Value::Array(items) => items.iter().map(without_empty).collect(),
        Value::String(text) if text.is_empty() => Value::Null,
        other => other.clone(),
    }
}

/// Returns the strategic merge patch that replaces the list `old`, whose items the server would otherwise merge.
pub(crate) fn replacing(old: &Value, new: &Value) -> Value {
    let mut patch = new.clone();
    if let Some(list) = patch.as_array_mut().filter(|_| !items(old).is_empty()) {
        list.push(serde_json::json!({"$patch": "replace"}));
    }
    patch
}

/// Returns whether `new` is older than `known`, which has the same name. A watch delivers such versions after the
/// response to a request has revealed a newer one.
pub(crate) fn is_outdated(new: &Value, known: &Value) -> bool {
    let version = |object: &Value| view::meta(object).resource_version().parse::<u64>().ok();
    version(new).zip(version(known)).is_some_and(|(new, known)| new < known)
}

/// Removes the largest part of a response that the node never reads.
pub(crate) fn without_managed_fields(mut object: Value) -> Value {
    if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
        metadata.remove("managedFields");
    }
    object
}

/// Returns the current time in the format of the API.
pub(crate) fn now() -> String {
    format!("{:.0}", Timestamp::now())
}

/// Returns the path of a collection of the core API group in a namespace.
pub(crate) fn collection_path(plural: &str, namespace: &str) -> String {
    format!("/api/v1/namespaces/{}/{plural}", percent_encode(namespace))
}

/// Returns the path of a namespaced object of the core API group.
pub(crate) fn object_path(plural: &str, (namespace, name): &Name) -> String {
    format!("{}/{}", collection_path(plural, namespace), percent_encode(name))
}
