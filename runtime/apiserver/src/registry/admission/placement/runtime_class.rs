//! Adds the overhead and the scheduling constraints of its RuntimeClass to a new pod (META-09).

use std::collections::BTreeSet;

use husk_api::view;
use serde_json::Value;

use super::{Admission, forbidden, get};
use crate::resources::quantities::resource_list;
use crate::resources::{RUNTIME_CLASSES, put};
use crate::status::ApiError;

/// Applies the pod's RuntimeClass. A pod whose class does not exist is left as it is.
pub(super) async fn apply(admission: &mut Admission<'_>) -> Result<(), ApiError> {
    let name = view::Pod::new(admission.object).spec().runtime_class_name();
    let Some(class) = get(admission, &RUNTIME_CLASSES, name).await? else { return Ok(()) };
    merge(&class.without_managed_fields(), &mut admission.object["spec"]).map_err(|why| forbidden(admission, &why))
}

fn merge(class: &Value, spec: &mut Value) -> Result<(), String> {
    let overhead = &class["overhead"]["podFixed"];
    let written = resource_list(&spec["overhead"]);
    if !written.is_empty() && written != resource_list(overhead) {
        return Err(match overhead {
            Value::Null => "pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead".into(),
            _ => "pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead".into(),
        });
    }
    put(spec, "overhead", overhead.clone());

    for (key, value) in class["scheduling"]["nodeSelector"].as_object().into_iter().flatten() {
        let wanted = value.as_str().unwrap_or_default();
        if let Some(own) = spec["nodeSelector"][key].as_str().filter(|own| *own != wanted) {
            return Err(format!(
                "conflict: runtimeClass.scheduling.nodeSelector[{key}] = {wanted}; pod.spec.nodeSelector[{key}] = {own}"
            ));
        }
        spec["nodeSelector"][key] = value.clone();
    }

    if let Some(added) = class["scheduling"]["tolerations"].as_array() {
        let mut tolerations = spec["tolerations"].as_array().cloned().unwrap_or_default();
        let mut known: BTreeSet<String> = tolerations.iter().map(ToString::to_string).collect();
        tolerations.extend(added.iter().filter(|toleration| known.insert(toleration.to_string())).cloned());
        spec["tolerations"] = tolerations.into();
    }
    Ok(())
}
