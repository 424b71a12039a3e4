//! Building blocks that the definitions of Services, endpoints and network policies share.

pub(crate) use husk_api::json::items;
use husk_api::{from_json, network_warnings, view};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::typed;
use crate::resource::DecodedObject;

/// Decodes a network object, with warnings about its fields that have no effect.
pub(super) fn read<T: k8s_openapi::Resource>(json: &Value) -> Result<DecodedObject, String> {
    let decoded = typed::read::<T>(json)?;
    Ok(DecodedObject { remarks: network_warnings(&decoded.object), ..decoded })
}

/// Modifies an object through its `k8s_openapi` type. A malformed object is left for validation to reject.
pub(super) fn modify<T: DeserializeOwned + Serialize>(json: &mut Value, change: impl FnOnce(&mut T)) {
    let Ok(mut object) = from_json::<T>(json) else { return };
    change(&mut object);
    if let Ok(changed) = serde_json::to_value(object) {
        *json = changed;
    }
}

/// Formats a scalar without quotes.
pub(super) fn plain_text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Returns `key=value` for each entry of a map of labels.
pub(super) fn label_pairs<'a>(labels: view::Map<'a, &'a str>) -> Vec<String> {
    labels.iter().map(|(key, value)| format!("{key}={value}")).collect()
}

/// Joins the parts of a table cell, or returns `<none>` if there are none.
pub(super) fn or_none(parts: Vec<String>) -> String {
    if parts.is_empty() { "<none>".into() } else { parts.join(",") }
}
