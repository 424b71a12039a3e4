//! Validation of ResourceQuotas.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{ResourceQuota, ResourceQuotaSpec, ScopedResourceSelectorRequirement};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::errors::{Errors, Path};
use super::objects::{ObjectRules, Report};
use super::resources::{is_standard, quantity_value, resource_name};
use crate::amount;

/// The scopes that have no value, so that only the operator `Exists` applies to them.
const PLAIN_SCOPES: [&str; 5] =
    ["Terminating", "NotTerminating", "BestEffort", "NotBestEffort", "CrossNamespacePodAffinity"];
const OPPOSITE_SCOPES: [[&str; 2]; 2] = [["BestEffort", "NotBestEffort"], ["Terminating", "NotTerminating"]];
/// The standard resources that a quota with a scope of pods may limit.
const POD_RESOURCES: [&str; 7] =
    ["pods", "cpu", "memory", "limits.cpu", "limits.memory", "requests.cpu", "requests.memory"];

impl ObjectRules for ResourceQuota {
    fn object_meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn rules(&self, Report(errors): &mut Report<'_>) {
        if let Some(status) = &self.status {
            resources(status.hard.as_ref(), &Path::new("status.hard"), errors);
            resources(status.used.as_ref(), &Path::new("status.used"), errors);
        }

        let Some(spec) = &self.spec else { return };
        resources(spec.hard.as_ref(), &Path::new("spec.hard"), errors);
        let path = Path::new("spec.scopes");
        scopes(spec, &plain_scopes(self), [&path, &path], errors);

        let path = Path::new("spec.scopeSelector.matchExpressions");
        let expressions = spec.scope_selector.iter().flat_map(|selector| selector.match_expressions.iter().flatten());
        let selected = expressions.clone().map(|expression| expression.scope_name.as_str()).collect();
        scopes(spec, &selected, [&path.child("scopeName"), &path], errors);
        expressions.for_each(|expression| operator(expression, &path, errors));
    }

    fn update_rules(&self, old: &Self, Report(errors): &mut Report<'_>) {
        errors.invalid_if(plain_scopes(self) != plain_scopes(old), &Path::new("spec.scopes"), "field is immutable");
    }
}

fn plain_scopes(quota: &ResourceQuota) -> BTreeSet<&str> {
    quota.spec.iter().flat_map(|spec| spec.scopes.iter().flatten()).map(String::as_str).collect()
}

fn is_standard_for_quota(name: &str) -> bool {
    is_standard(name) && name != "storage"
}

fn resources(list: Option<&BTreeMap<String, Quantity>>, path: &Path, errors: &mut Errors) {
    for (name, amount) in amount::list(list) {
        let path = path.key(&name);
        resource_name(&name, &path, errors);
        let is_unknown = !name.contains('/') && !is_standard_for_quota(&name);
        errors.invalid_if(is_unknown, &path, "must be a standard resource for quota");
        quantity_value(&name, &amount, &path, errors);
    }
}

/// Checks that the scopes exist, apply to the limited resources and do not exclude each other.
fn scopes(spec: &ResourceQuotaSpec, scopes: &BTreeSet<&str>, [name_path, path]: [&Path; 2], errors: &mut Errors) {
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
        let mut limited = spec.hard.iter().flat_map(BTreeMap::keys);
        let is_misapplied = limited.any(|name| is_standard_for_quota(name) && !allowed.contains(&name.as_str()));
        errors.invalid_if(is_misapplied, path, "unsupported scope applied to resource");
    }

    let is_conflict = OPPOSITE_SCOPES.iter().any(|pair| pair.iter().all(|scope| scopes.contains(scope)));
    errors.invalid_if(is_conflict, path, "conflicting scopes");
}

fn operator(expression: &ScopedResourceSelectorRequirement, path: &Path, errors: &mut Errors) {
    let rule = "must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, ResourceQuotaScopeNotTerminating, \
        ResourceQuotaScopeBestEffort, ResourceQuotaScopeNotBestEffort or ResourceQuotaScopeCrossNamespacePodAffinity";
    let is_plain = PLAIN_SCOPES.contains(&expression.scope_name.as_str());
    errors.invalid_if(is_plain && expression.operator != "Exists", &path.child("operator"), rule);

    let has_values = expression.values.as_ref().is_some_and(|values| !values.is_empty());
    match expression.operator.as_str() {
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
