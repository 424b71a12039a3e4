//! The kinds that are served in several versions, and stored in one.

use serde_json::Value;

use super::ALPHA_POD_GROUPS;
use super::autoscalers::v1::{AUTOSCALERS_V1, to_v2};
use crate::resource::Resource;

/// Returns whether a resource shows the objects that are stored under another version of its kind.
pub fn is_alias(resource: &Resource) -> bool {
    std::ptr::eq(resource, &ALPHA_POD_GROUPS) || std::ptr::eq(resource, &AUTOSCALERS_V1)
}

/// Converts a valid object to the version in which its kind is stored.
pub fn to_stored_version(mut object: Value) -> Value {
    let is = |resource: &Resource| object["kind"] == resource.kind && object["apiVersion"] == resource.api_version();
    if is(&AUTOSCALERS_V1) {
        return to_v2(object, &Value::Null);
    }
    if is(&ALPHA_POD_GROUPS) {
        object["apiVersion"] = super::POD_GROUPS.api_version().into();
    }
    object
}
