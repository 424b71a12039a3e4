//! The kinds that are served in several versions, and stored in one.

use std::sync::Arc;

use serde_json::Value;

use super::autoscalers::v1::{AUTOSCALERS_AS_V1, AUTOSCALERS_V1, to_v2};
use super::{ALPHA_POD_GROUPS, EVENTS_AS_V1, POD_GROUPS};
use crate::resource::Resource;
use crate::storage::Shared;

/// All resources that have no objects of their own.
pub(crate) static CONVERSIONS: [&Conversion; 3] = [&AUTOSCALERS_AS_V1, &EVENTS_AS_V1, &GROUPS_AS_ALPHA];

/// The alpha version of PodGroups differs only in `apiVersion`.
static GROUPS_AS_ALPHA: Conversion = Conversion {
    served: &ALPHA_POD_GROUPS,
    stored: &POD_GROUPS,
    to_served: |group| Arc::new(with_version(Arc::unwrap_or_clone(group), &ALPHA_POD_GROUPS)),
    to_stored: |group, _| with_version(group, &POD_GROUPS),
};

fn with_version(mut object: Value, resource: &Resource) -> Value {
    object["apiVersion"] = resource.api_version().into();
    object
}

/// The relation between a resource that is served and the one whose objects it shows.
pub(crate) struct Conversion {
    pub(crate) served: &'static Resource,
    pub(crate) stored: &'static Resource,
    pub(crate) to_served: fn(Shared) -> Shared,
    /// Converts an object, given the stored one that it replaces, or null.
    pub(crate) to_stored: fn(Value, &Value) -> Value,
}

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
        object["apiVersion"] = POD_GROUPS.api_version().into();
    }
    object
}
