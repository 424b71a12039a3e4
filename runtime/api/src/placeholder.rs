//! The mark of a *placeholder*: the object that the API serves in place of a stored object that cannot be parsed.

use serde_json::Value;

/// The top-level field of a placeholder that holds the cause. No kind has this field, so clients cannot set it.
pub const FIELD: &str = "huskUnreadable";

/// Returns whether an object is a placeholder.
pub fn is_placeholder(object: &Value) -> bool {
    object.get(FIELD).is_some()
}

/// Returns whether an update repairs a placeholder of this kind. These kinds have no required fields, and deleting
/// their objects would affect many others.
pub fn is_repairable(kind: &str) -> bool {
    matches!(kind, "Namespace" | "Node")
}

/// Returns a message with the object's name, the cause and the remedy, if the object is a placeholder.
pub fn problem(object: &Value) -> Option<String> {
    let cause = object[FIELD].as_str()?;
    let kind = object["kind"].as_str().unwrap_or("object");
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let namespace = object["metadata"]["namespace"].as_str().map(|namespace| format!("{namespace}/"));
    let remedy = if is_repairable(kind) {
        "set its labels again"
    } else {
        "delete it, with --cascade=orphan to keep its dependents, and create it again"
    };
    Some(format!("{kind} {}{name} is damaged in the store: {cause}; {remedy}", namespace.unwrap_or_default()))
}
