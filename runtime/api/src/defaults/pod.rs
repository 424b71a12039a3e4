//! Defaults of pods and pod templates.

use husk_core::resources::{is_pod_level, pod_limits, pod_requests};
use husk_core::spec::PodSpec;
use k8s_openapi::api::core::v1 as k8s;
use serde_json::{Map, Value};

use super::spec::{self, Fields};
use crate::json::items_mut;
use crate::schema::Struct;
use crate::typed::edit_as_json;
use crate::{core_spec, from_json};

/// Applies the defaults that Kubernetes sets when a pod is created.
pub fn default_pod(pod: &mut k8s::Pod) {
    edit_as_json(pod.spec.get_or_insert_default(), default_pod_spec);
}

/// Like [`default_pod`], for the spec as JSON.
pub fn default_pod_spec(spec: &mut Value) {
    fill_pod_spec(spec);
    sync_deprecated_fields(spec);
}

/// Applies the defaults of a pod template. Values derived from other fields are set only on the pod itself.
pub fn default_template(template: &mut k8s::PodTemplateSpec) {
    edit_as_json(template.spec.get_or_insert_default(), |spec| {
        spec::apply(Struct::POD_SPEC, spec);
        sync_deprecated_fields(spec);
    });
}

/// Keeps the deprecated `serviceAccount` equal to `serviceAccountName`. Upstream does this in conversion, not in
/// defaulting.
fn sync_deprecated_fields(spec: &mut Value) {
    let Value::Object(spec) = spec else { return };
    match (spec.get("serviceAccountName"), spec.get("serviceAccount")) {
        (Some(Value::String(name)), _) if !name.is_empty() => {
            spec.insert("serviceAccount".into(), name.as_str().into())
        }
        (_, Some(name)) => spec.insert("serviceAccountName".into(), name.clone()),
        (_, None) => spec.remove("serviceAccountName"),
    };
}

/// Applies the pod defaults without setting deprecated field aliases.
pub(super) fn fill_pod_spec(spec: &mut Value) {
    if spec.is_null() {
        *spec = serde_json::json!({"containers": []});
    }

    let has_host_network = spec["hostNetwork"] == true;
    let Value::Object(fields) = spec else { return };
    Fields(fields).if_unset("enableServiceLinks", true);

    for list in ["containers", "initContainers"] {
        for container in items_mut(fields.get_mut(list)) {
            if let Some(Value::Object(resources)) = container.get_mut("resources") {
                requests_from_limits(resources, |_| true);
            }
            for port in items_mut(container.get_mut("ports")).iter_mut().filter_map(Value::as_object_mut) {
                if let Some(number) = port.get("containerPort").filter(|_| has_host_network).cloned() {
                    Fields(port).if_zero("hostPort", number);
                }
            }
        }
    }

    // Sum the original quantities. They are rounded afterwards.
    pod_resources(spec);
    spec::apply(Struct::POD_SPEC, spec);
}

/// Derives missing pod-level requests and limits from those of the containers, if any pod-level resource is set.
fn pod_resources(spec: &mut Value) {
    let has_amounts = |list: &Value| list.as_object().is_some_and(|list| !list.is_empty());
    if !has_amounts(&spec["resources"]["limits"]) && !has_amounts(&spec["resources"]["requests"]) {
        return;
    }

    let Ok(containers) = from_json(spec).map(|spec| containers_only_spec(&spec)) else { return };
    let Value::Object(resources) = &mut spec["resources"] else { return };
    for (name, amount) in pod_limits(&containers).iter().filter(|(name, _)| name.starts_with("hugepages-")) {
        default_amount(resources, "limits", name, amount.to_string().into());
    }

    if resources.get("limits").is_some_and(has_amounts) {
        for (name, amount) in
            pod_requests(&containers).iter().filter(|(name, _)| matches!(name.as_str(), "cpu" | "memory"))
        {
            default_amount(resources, "requests", name, amount.to_string().into());
        }
        requests_from_limits(resources, is_pod_level);
    }
}

/// Defaults each missing request of the selected resources to its limit.
fn requests_from_limits(resources: &mut Map<String, Value>, is_selected: fn(&str) -> bool) {
    let Some(Value::Object(limits)) = resources.get("limits").cloned() else { return };
    resources.retain(|list, amounts| list != "requests" || !amounts.as_object().is_some_and(Map::is_empty));

    for (name, amount) in limits.into_iter().filter(|(name, _)| is_selected(name)) {
        default_amount(resources, "requests", &name, amount);
    }
}

fn default_amount(resources: &mut Map<String, Value>, list: &str, name: &str, amount: Value) {
    Fields(resources).if_unset(list, Value::Object(Map::new()));
    if let Some(Value::Object(amounts)) = resources.get_mut(list) {
        amounts.entry(name).or_insert(amount);
    }
}

/// Converts a pod spec for the core, omitting the pod-level resources and the overhead.
pub(crate) fn containers_only_spec(spec: &k8s::PodSpec) -> PodSpec {
    let spec = k8s::PodSpec { resources: None, overhead: None, ..spec.clone() };
    core_spec(&k8s::Pod { spec: Some(spec), ..k8s::Pod::default() })
}
