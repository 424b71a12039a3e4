//! Validation of ResourceQuotas.

use std::collections::BTreeSet;

use serde_json::Value;

use super::errors::{Errors, Path};
use super::resources::{is_standard, quantity_value, resource_name};
use crate::{amount, view};

/// The scopes that have no value, so that only the operator `Exists` applies to them.
const PLAIN_SCOPES: [&str; 5] =
    ["Terminating", "NotTerminating", "BestEffort", "NotBestEffort", "CrossNamespacePodAffinity"];
const OPPOSITE_SCOPES: [[&str; 2]; 2] = [["BestEffort", "NotBestEffort"], ["Terminating", "NotTerminating"]];
/// The standard resources that a quota with a scope of pods may limit.
const POD_RESOURCES: [&str; 7] =
    ["pods", "cpu", "memory", "limits.cpu", "limits.memory", "requests.cpu", "requests.memory"];

pub(super) fn validate(object: &Value, errors: &mut Errors) {
    let quota = view::ResourceQuota::new(object);
    let status = quota.status();
    resources(status.hard(), &Path::new("status.hard"), errors);
    resources(status.used(), &Path::new("status.used"), errors);

    let spec = quota.spec();
    resources(spec.hard(), &Path::new("spec.hard"), errors);
    let path = Path::new("spec.scopes");
    scopes(spec, &plain_scopes(quota), [&path, &path], errors);

    let path = Path::new("spec.scopeSelector.matchExpressions");
    let expressions = spec.scope_selector().match_expressions();
    let selected = expressions.clone().map(|expression| expression.scope_name()).collect();
    scopes(spec, &selected, [&path.child("scopeName"), &path], errors);
    expressions.for_each(|expression| operator(expression, &path, errors));
}

pub(super) fn same_scopes(new: &Value, old: &Value, errors: &mut Errors) {
    let [new, old] = [new, old].map(view::ResourceQuota::new);
    errors.invalid_if(plain_scopes(new) != plain_scopes(old), &Path::new("spec.scopes"), "field is immutable");
}

fn plain_scopes(quota: view::ResourceQuota<'_>) -> BTreeSet<&str> {
    quota.spec().scopes().collect()
}

fn is_standard_for_quota(name: &str) -> bool {
    is_standard(name) && name != "storage"
}

fn resources<'a>(list: view::Map<'a, view::Json<'a>>, path: &Path, errors: &mut Errors) {
    for (name, amount) in amount::from_view(list) {
        let path = path.key(&name);
        resource_name(&name, &path, errors);
        let is_unknown = !name.contains('/') && !is_standard_for_quota(&name);
        errors.invalid_if(is_unknown, &path, "must be a standard resource for quota");
        quantity_value(&name, &amount, &path, errors);
    }
}

/// Checks that the scopes exist, apply to the limited resources and do not exclude each other.
fn scopes(
    spec: view::ResourceQuotaSpec<'_>,
    scopes: &BTreeSet<&str>,
    [name_path, path]: [&Path; 2],
    errors: &mut Errors,
) {
    for scope in scopes {
        let allowed: &[&str] = match *scope {
            "BestEffort" => &["pods"],
            "VolumeAttributesClass" => &["persistentvolumeclaims", "requests.storage"],
            scope if scope == "PriorityClass" || PLAIN_SCOPES.contains(&scope) => &POD_RESOURCES,
            _ => {
                errors.invalid(name_path, "unsupported scope");
                continue;
            }
        };
        let mut limited = spec.hard().keys();
        let is_misapplied = limited.any(|name| is_standard_for_quota(name) && !allowed.contains(&name));
        errors.invalid_if(is_misapplied, path, "unsupported scope applied to resource");
    }

    let is_conflict = OPPOSITE_SCOPES.iter().any(|pair| pair.iter().all(|scope| scopes.contains(scope)));
    errors.invalid_if(is_conflict, path, "conflicting scopes");
}

fn operator(expression: view::ScopedResourceSelectorRequirement<'_>, path: &Path, errors: &mut Errors) {
    let rule = "must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, ResourceQuotaScopeNotTerminating, \
        ResourceQuotaScopeBestEffort, ResourceQuotaScopeNotBestEffort or ResourceQuotaScopeCrossNamespacePodAffinity";
    let is_plain = PLAIN_SCOPES.contains(&expression.scope_name());
    errors.invalid_if(is_plain && expression.operator() != "Exists", &path.child("operator"), rule);

    let has_values = !expression.values().is_empty();
    match expression.operator() {
        "In" | "NotIn" if !has_values => errors.required(
            &path.child("values"),
            "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector",
        ),
        "Exists" | "DoesNotExist" if has_values => errors.invalid(
            &path.child("values"),
            "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector",
        ),
        "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
        _ => errors.invalid(&path.child("operator"), "not a valid selector operator"),
    }
}
