//! Lets `kubectl apply` move between client-side and server-side apply, by way of its annotation.

use husk_api::view;
use serde_json::Value;

use super::set::FieldSet;
use super::walk::{Comparison, fields_of};
use crate::resources::put;
use crate::storage::LAST_APPLIED;
use crate::types::Type;

/// The default manager of `kubectl apply --server-side`.
pub(super) const KUBECTL: &str = "kubectl";
/// Maximum total size of an object's annotations.
const MAX_ANNOTATION_BYTES: usize = 256 << 10;

fn annotation(object: &Value) -> Option<&str> {
    view::meta(object).annotations().get(LAST_APPLIED).filter(|text| !text.is_empty())
}

/// Returns the fields that still have the values of the last client-side apply. `kubectl` takes them without a conflict.
pub(super) fn unchanged_fields(root: Type, live: &Value) -> Option<FieldSet> {
    let last = husk_api::parse_json(annotation(live)?.as_bytes()).ok()?.value;
    if last["apiVersion"] != live["apiVersion"] || super::check::check(root, &last).is_err() {
        return None;
    }

    let difference = Comparison::new(root, Some(&last), Some(live));
    let mut fields = fields_of(root, &last);
    fields.extract(&difference.changed);
    fields.extract(&difference.removed);
    Some(fields)
}

/// Stores the configuration in the annotation if the object has it, for a later client-side apply.
pub(super) fn refresh(object: &mut Value, applied: &Value) {
    if annotation(object).is_none() {
        return;
    }
    let mut applied = applied.clone();
    if let Some(annotations) = applied.pointer_mut("/metadata/annotations") {
        put(annotations, LAST_APPLIED, Value::Null);
    }
    if applied.pointer("/metadata/annotations").is_some_and(Value::is_null) {
        put(&mut applied["metadata"], "annotations", Value::Null);
    }

    // Go escapes these characters, which JSON has only within strings.
    let text = format!("{applied}\n").replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026");
    let annotations = &mut object["metadata"]["annotations"];
    annotations[LAST_APPLIED] = text.into();

    let entries = annotations.as_object().into_iter().flatten();
    if entries.map(|(key, value)| key.len() + value.as_str().map_or(0, str::len)).sum::<usize>() > MAX_ANNOTATION_BYTES
    {
        put(annotations, LAST_APPLIED, Value::Null);
    }
}
