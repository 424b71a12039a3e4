//! Handling of a workload's pod template. It delegates to the strategy of pods, so that a field gets the same warning
//! or error in a template as in a pod.

pub(super) use husk_api::manifest::template_path as path;
use husk_api::{Gates, from_json, gates_with_used};
use k8s_openapi::api::core::v1::Pod;
use serde_json::Value;

use crate::resource::{DecodedObject, NodeInfo};
use crate::resources::{PODS, put};

/// The fields that a pod has and a template lacks.
const POD_ONLY_FIELDS: [&str; 3] = ["apiVersion", "kind", "status"];

/// Returns the pod template of a workload, or null if it has none.
pub(super) fn get(object: &Value) -> &Value {
    let path = object["kind"].as_str().and_then(path);
    path.map_or(&Value::Null, |path| path.split('.').fold(object, |value, field| &value[field]))
}

/// Returns the field path of a workload's pod template and the template, if that is an object.
pub(super) fn get_mut(object: &mut Value) -> Option<(&'static str, &mut Value)> {
    let path = path(object["kind"].as_str()?)?;
    let template = path.split('.').try_fold(object, |value, field| value.get_mut(field))?;
    template.is_object().then_some((path, template))
}

/// Decodes the template as a pod. Returns the workload with the decoded template, and the template's diagnostics.
pub(super) fn read(json: &Value) -> Result<DecodedObject, String> {
    let mut object = json.clone();
    let Some((path, template)) = get_mut(&mut object) else {
        return Ok(DecodedObject { object, ..DecodedObject::default() });
    };
    let misplaced = remove_pod_only_fields(template);
    let mut pod = (PODS.strategy.read)(template).map_err(|why| format!("{path}.{why}"))?;
    *template = pod.object.take();
    remove_pod_only_fields(template);
    pod.unknown.extend(misplaced);
    let fields = pod.refused.iter_mut().map(|error| &mut error.field);
    for text in pod.unknown.iter_mut().chain(&mut pod.remarks).chain(fields) {
        *text = format!("{path}.{text}");
    }
    Ok(DecodedObject { object, ..pod })
}

/// Removes the fields that only a pod has, and returns the names of those that were present.
fn remove_pod_only_fields(template: &mut Value) -> Vec<String> {
    let mut remove = |field| Some(template.as_object_mut()?.remove_entry(field)?.0);
    POD_ONLY_FIELDS.into_iter().filter_map(&mut remove).collect()
}

/// Drops the fields of disabled features that the old object does not use, and returns a warning for each.
pub(super) fn drop_disabled(old: Option<&Value>, new: &mut Value, node: &NodeInfo) -> Vec<String> {
    let old = old.map(get);
    let mut warnings = Vec::new();
    let Some((path, template)) = get_mut(new) else { return warnings };
    if old != Some(&*template) {
        let mut pod = template.clone();
        let dropped = (PODS.strategy.drop_disabled)(old, &mut pod, node);
        if !dropped.is_empty() {
            put(template, "spec", pod["spec"].take());
            warnings.extend(dropped.iter().map(|warning| format!("{path}.{warning}")));
        }
    }
    for (pointer, path) in [("/spec", "spec"), ("/spec/jobTemplate/spec", "spec.jobTemplate.spec")] {
        if new.pointer_mut(pointer).and_then(|spec| spec.as_object_mut()?.remove("scheduling")).is_some() {
            warnings.push(format!("{path}.scheduling: ignored: the feature gate WorkloadWithJob is off"));
        }
    }
    warnings
}

/// Returns the node's feature gates plus those that the template of the stored workload already uses.
pub(super) fn gates(old: &Value, node: &NodeInfo) -> Gates {
    from_json::<Pod>(get(old)).map_or(node.gates, |pod| gates_with_used(&pod, &node.gates))
}
