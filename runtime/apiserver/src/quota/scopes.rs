//! The scopes that restrict a ResourceQuota to some pods or claims.

use serde_json::Value;

use crate::resources::items;

/// Returns whether an object matches all `scopes` and the `scopeSelector` of a quota's spec.
pub(super) fn matches(spec: &Value, object: &Value) -> bool {
    let text = |value: &'_ Value| value.as_str().unwrap_or_default().to_owned();
    let is_selected = |term: &Value| {
        matches_term(object, &text(&term["scopeName"]), &text(&term["operator"]), items(&term["values"]))
    };

    items(&spec["scopes"]).iter().all(|scope| matches_term(object, &text(scope), "Exists", &[]))
        && items(&spec["scopeSelector"]["matchExpressions"]).iter().all(is_selected)
}

fn matches_term(object: &Value, scope: &str, operator: &str, values: &[Value]) -> bool {
    let spec = &object["spec"];
    let status = &object["status"];
    let has_deadline = spec["activeDeadlineSeconds"].is_i64();
    let is_best_effort =
        || status["qosClass"].as_str().or_else(|| super::usage::qos_class(object)) == Some("BestEffort");

    match (object["kind"].as_str().unwrap_or_default(), scope) {
        ("Pod", "Terminating") => has_deadline,
        ("Pod", "NotTerminating") => !has_deadline,
        ("Pod", "BestEffort") => is_best_effort(),
        ("Pod", "NotBestEffort") => !is_best_effort(),
        ("Pod", "CrossNamespacePodAffinity") => has_cross_namespace_affinity(&spec["affinity"]),
        ("Pod", "PriorityClass") => matches_classes(&[&spec["priorityClassName"]], operator, values),
        ("PersistentVolumeClaim", "VolumeAttributesClass") => {
            let classes = [
                &spec["volumeAttributesClassName"],
                &status["currentVolumeAttributesClassName"],
                &status["modifyVolumeStatus"]["targetVolumeAttributesClassName"],
            ];
            matches_classes(&classes, operator, values)
        }
        _ => false,
    }
}

/// Evaluates a selector's term for the classes of an object. Unset classes are null or empty.
fn matches_classes(classes: &[&Value], operator: &str, values: &[Value]) -> bool {
    let mut named = classes.iter().filter(|class| class.as_str().is_some_and(|name| !name.is_empty())).peekable();
    let has_none = named.peek().is_none();

    match operator {
        "Exists" => !has_none,
        "DoesNotExist" => has_none,
        "In" => named.any(|class| values.contains(class)),
        _ => has_none || named.any(|class| !values.contains(class)),
    }
}

fn has_cross_namespace_affinity(affinity: &Value) -> bool {
    let crosses = |term: &Value| !items(&term["namespaces"]).is_empty() || term["namespaceSelector"].is_object();
    [&affinity["podAffinity"], &affinity["podAntiAffinity"]].into_iter().any(|rules| {
        let preferred = items(&rules["preferredDuringSchedulingIgnoredDuringExecution"]);
        items(&rules["requiredDuringSchedulingIgnoredDuringExecution"]).iter().any(crosses)
            || preferred.iter().any(|weighted| crosses(&weighted["podAffinityTerm"]))
    })
}
