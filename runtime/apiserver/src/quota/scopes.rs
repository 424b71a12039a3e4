//! The scopes that restrict a ResourceQuota to some pods or claims.

use husk_api::view;
use husk_api::view::List;
use husk_core::qos::QosClass;
use serde_json::Value;

use crate::resources::pods::qos_class;

/// Returns whether an object matches all `scopes` and the `scopeSelector` of a quota's spec.
pub(super) fn matches(spec: view::ResourceQuotaSpec<'_>, object: &Value) -> bool {
    let mut terms = spec.scope_selector().match_expressions();
    spec.scopes().all(|scope| matches_term(object, scope, "Exists", &List::default()))
        && terms.all(|term| matches_term(object, term.scope_name(), term.operator(), &term.values()))
}

fn matches_term<'a>(object: &Value, scope: &str, operator: &str, values: &List<'a, &'a str>) -> bool {
    let pod = view::Pod::new(object);
    let has_deadline = pod.spec().active_deadline_seconds().is_some();
    let is_best_effort = || match pod.status().qos_class() {
        "" => qos_class(pod.spec()) == QosClass::BestEffort,
        class => class == "BestEffort",
    };

    match (pod.kind(), scope) {
        ("Pod", "Terminating") => has_deadline,
        ("Pod", "NotTerminating") => !has_deadline,
        ("Pod", "BestEffort") => is_best_effort(),
        ("Pod", "NotBestEffort") => !is_best_effort(),
        ("Pod", "CrossNamespacePodAffinity") => has_cross_namespace_affinity(pod.spec().affinity()),
        ("Pod", "PriorityClass") => matches_classes(&[pod.spec().priority_class_name()], operator, values),
        ("PersistentVolumeClaim", "VolumeAttributesClass") => {
            let claim = view::PersistentVolumeClaim::new(object);
            let classes = [
                claim.spec().volume_attributes_class_name(),
                claim.status().current_volume_attributes_class_name(),
                claim.status().modify_volume_status().target_volume_attributes_class_name(),
            ];
            matches_classes(&classes, operator, values)
        }
        _ => false,
    }
}

/// Evaluates a selector's term for the classes of an object. Unset classes are empty.
fn matches_classes<'a>(classes: &[&str], operator: &str, values: &List<'a, &'a str>) -> bool {
    let mut named = classes.iter().filter(|class| !class.is_empty()).peekable();
    let has_none = named.peek().is_none();

    match operator {
        "Exists" => !has_none,
        "DoesNotExist" => has_none,
        "In" => named.any(|class| values.contains(class)),
        _ => has_none || named.any(|class| !values.contains(class)),
    }
}

fn has_cross_namespace_affinity(affinity: view::Affinity<'_>) -> bool {
    let crosses = |term: view::PodAffinityTerm<'_>| !term.namespaces().is_empty() || term.namespace_selector().is_set();
    [affinity.pod_affinity(), affinity.pod_anti_affinity().json().view()].into_iter().any(|rules| {
        let mut preferred = rules.preferred_during_scheduling_ignored_during_execution();
        rules.required_during_scheduling_ignored_during_execution().any(crosses)
            || preferred.any(|weighted| crosses(weighted.pod_affinity_term()))
    })
}
