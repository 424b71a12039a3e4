//! Access to objects in JSON form. Unlike typed objects, they add no serialization code to the binary.

pub(crate) use husk_api::json::{is_terminating as is_deleted, items, name, text, uid};
use husk_api::view;
use jiff::Timestamp;
use serde_json::Value;

/// Applies a JSON merge patch (RFC 7386).
pub fn merge_patch(object: &mut Value, patch: &Value) {
    husk_api::json::merge_patch(object, patch);
}

/// Returns whether two values are equal if a null field counts as absent. A client's object has Go's nulls, and a
/// controller's copy of it does not.
pub(crate) fn is_equivalent(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Object(x), Value::Object(y)) => {
            x.iter().all(|(key, value)| is_equivalent(value, &b[key]))
                && y.iter().all(|(key, value)| value.is_null() || x.contains_key(key))
        }
        (Value::Array(x), Value::Array(y)) => x.len() == y.len() && x.iter().zip(y).all(|(a, b)| is_equivalent(a, b)),
        _ => a == b,
    }
}

pub(crate) fn time(text: Option<&str>) -> Option<Timestamp> {
    text?.parse().ok()
}

pub(crate) fn has_finalizer(object: &Value, finalizer: &str) -> bool {
    view::meta(object).finalizers().contains(finalizer)
}

/// Returns a time in the API's format, which has whole seconds.
pub(crate) fn timestamp(time: Timestamp) -> Value {
    Timestamp::from_second(time.as_second()).unwrap_or(time).to_string().into()
}

/// Sets the counters that are not zero. Upstream omits the others.
pub(crate) fn set_counters(status: &mut Value, counters: &[(&str, i64)]) {
    for (field, count) in counters.iter().filter(|(_, count)| *count != 0) {
        status[*field] = (*count).into();
    }
}
