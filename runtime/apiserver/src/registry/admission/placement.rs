//! Admission for placement: PriorityClasses, RuntimeClasses and cordoned nodes.

mod priority;
mod runtime_class;

use husk_api::{Gate, from_json, k8s, view};
use husk_core::reasons::{POD_SCHEDULED, UNSCHEDULABLE};
use husk_core::scheduling::Taint;
use serde_json::{Value, json};

use super::Admission;
use crate::metadata::now;
use crate::resource::Resource;
use crate::resources::{NODES, POD_GROUPS, PODS, PRIORITY_CLASSES, RUNTIME_CLASSES};
use crate::status::{ApiError, api_error};
use crate::storage::Object;

/// Locations of the pod spec in a workload, a CronJob, a PodTemplate and a pod.
const POD_SPECS: [&str; 4] = ["/spec/template/spec", "/spec/jobTemplate/spec/template/spec", "/template/spec", "/spec"];

pub(super) async fn admit(admission: &mut Admission<'_>) -> Result<(), ApiError> {
    if !admission.subresource.is_empty() {
        return Ok(());
    }
    drop_class_warnings(admission).await?;
    let kind = admission.resource.kind;
    if kind == PODS.kind {
        match admission.old {
            None => {
                priority::resolve(admission).await?;
                runtime_class::apply(admission).await?;
            }
            Some(old) => priority::keep(old, admission.object),
        }
        hold_if_cordoned(admission).await?;
    } else if kind == PRIORITY_CLASSES.kind {
        priority::check_single_default(admission).await?;
    } else if kind == POD_GROUPS.kind && !admission.registry.node_info().gates.has(Gate::GenericWorkload) {
        admission.warnings.push("pods cannot join the group, because the feature gate GenericWorkload is off".into());
    }
    Ok(())
}

/// Removes the warnings that a class name has no effect, for the classes that exist.
async fn drop_class_warnings(admission: &mut Admission<'_>) -> Result<(), ApiError> {
    for (field, classes) in [("priorityClassName", &PRIORITY_CLASSES), ("runtimeClassName", &RUNTIME_CLASSES)] {
        let is_about_field = |warning: &str| warning.split_once(": ").is_some_and(|(path, _)| path.ends_with(field));
        // The class of a group has no effect even if it exists.
        if admission.resource.group == POD_GROUPS.group || !admission.warnings.iter().any(|text| is_about_field(text)) {
            continue;
        }
        let spec = POD_SPECS.iter().find_map(|pointer| admission.object.pointer(pointer));
        let name = spec.and_then(|spec| spec[field].as_str()).unwrap_or_default();
        if get(admission, classes, name).await?.is_some() {
            admission.warnings.retain(|warning| !is_about_field(warning));
        }
    }
    Ok(())
}

/// Marks a pod as unschedulable if it is about to be bound to a cordoned node. The pod then stays unbound until the
/// node admits it, so that `kubectl drain` does not evict it.
async fn hold_if_cordoned(admission: &mut Admission<'_>) -> Result<(), ApiError> {
    let is_gated = |pod: &Value| !view::Pod::new(pod).spec().scheduling_gates().is_empty();
    let spec = view::Pod::new(admission.object).spec();
    if !spec.node_name().is_empty() || is_gated(admission.object) || admission.old.is_some_and(|old| !is_gated(old)) {
        return Ok(());
    }
    let node = get(admission, &NODES, &admission.registry.node_info().node_name).await?;
    if node.is_none_or(|node| node.spec().view::<view::NodeSpec>().unschedulable() != Some(true)) {
        return Ok(());
    }
    let taint =
        Taint { key: "node.kubernetes.io/unschedulable".into(), value: String::new(), effect: "NoSchedule".into() };
    let tolerations: Vec<k8s::Toleration> = from_json(&spec.tolerations().json().tree()).unwrap_or_default();
    if tolerations.iter().any(|toleration| husk_api::toleration(toleration).tolerates(&taint)) {
        return Ok(());
    }
    let mut conditions = admission.object["status"]["conditions"].as_array().cloned().unwrap_or_default();
    conditions.retain(|condition| condition["type"] != POD_SCHEDULED);
    conditions.push(json!({
        "type": POD_SCHEDULED, "status": "False", "reason": UNSCHEDULABLE, "lastTransitionTime": now().to_string(),
        "message": "0/1 nodes are available: 1 node(s) were unschedulable.",
    }));
    admission.object["status"]["conditions"] = conditions.into();
    Ok(())
}

/// Returns a cluster-scoped object, if it exists.
async fn get(admission: &Admission<'_>, resource: &Resource, name: &str) -> Result<Option<Object>, ApiError> {
    if name.is_empty() {
        return Ok(None);
    }
    admission.registry.objects().read(&resource.key("", name)).await.map_err(|error| api_error(error, resource, name))
}

/// Returns the error that rejects the object.
fn forbidden(admission: &Admission<'_>, why: &str) -> ApiError {
    let meta = view::meta(admission.object);
    // A controller that retries gets the same message each time.
    let is_generated = admission.old.is_none() && !meta.generate_name().is_empty();
    ApiError::forbidden(admission.resource, if is_generated { meta.generate_name() } else { meta.name() }, why)
}
