//! The ConfigMaps and Secrets that a pod names.

use std::collections::BTreeSet;

use husk_api::json::text;
use husk_api::view;
use serde_json::Value;

/// Returns the names of the objects of one kind that a pod template uses.
pub(crate) fn references(template: view::PodTemplateSpec<'_>, kind: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    visit_references(&mut template.spec().to_value(), "", kind, &mut |name| {
        names.insert(text(name).to_owned());
    });
    names
}

/// Visits each name of an object of `kind` in a part of a pod spec, which is the value of the field `parent`.
pub(crate) fn visit_references(part: &mut Value, parent: &str, kind: &str, visit: &mut dyn FnMut(&mut Value)) {
    let is_reference = matches!(
        (kind, parent),
        ("ConfigMap", "configMap" | "configMapRef" | "configMapKeyRef")
            | ("Secret", "secret" | "secretRef" | "secretKeyRef" | "imagePullSecrets")
    );

    match part {
        Value::Array(list) => list.iter_mut().for_each(|item| visit_references(item, parent, kind, visit)),
        Value::Object(fields) => {
            for (field, value) in fields {
                match field.as_str() {
                    "name" | "secretName" if is_reference => visit(value),
                    _ => visit_references(value, field, kind, visit),
                }
            }
        }
        _ => {}
    }
}
