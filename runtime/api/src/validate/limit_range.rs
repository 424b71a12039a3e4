//! Validation of LimitRanges.

use std::collections::BTreeSet;

use husk_core::quantity::Quantity;
use serde_json::Value;

use super::errors::{Errors, Path};
use super::names;
use super::resources::{NameRules, container_resource_name, may_overcommit, resource_name};
use crate::{amount, view};

pub(super) fn validate(object: &Value, errors: &mut Errors) {
    let range = view::LimitRange::new(object);
    let mut types = BTreeSet::new();
    for (index, item) in range.spec().limits().enumerate() {
        let path = Path::new("spec.limits").index(index);
        type_name(item.type_(), &path.child("type"), errors);
        if !types.insert(item.type_()) {
            errors.duplicate(&path.child("type"));
        }

        resource_names(item, &path, errors);
        amounts(item, &path, errors);
    }
}

fn type_name(name: &str, path: &Path, errors: &mut Errors) {
    let violations = names::qualified(name);
    let is_standard = matches!(name, "Pod" | "Container" | "PersistentVolumeClaim");
    let is_unknown = violations.is_empty() && !is_standard && !name.contains('/');

    errors.invalid_all(path, violations);
    errors.invalid_if(is_unknown, path, "must be a standard limit type or fully qualified");
}

fn resource_names(item: view::LimitRangeItem<'_>, path: &Path, errors: &mut Errors) {
    let name_rules: NameRules =
        if matches!(item.type_(), "Pod" | "Container") { container_resource_name } else { resource_name };
    let lists = [
        ("max", item.max()),
        ("min", item.min()),
        ("default", item.default()),
        ("defaultRequest", item.default_request()),
        ("maxLimitRequestRatio", item.max_limit_request_ratio()),
    ];
    for (field, list) in lists.into_iter().filter(|(_, list)| !list.is_empty()) {
        let path = path.child(field);
        if item.type_() == "Pod" && field.starts_with("default") {
            errors.forbidden(&path, "may not be specified when `type` is 'Pod'");
        } else {
            list.keys().for_each(|name| name_rules(name, &path.key(name), errors));
        }
    }

    let limits_storage = [item.min(), item.max()].into_iter().any(|list| list.contains_key("storage"));
    if item.type_() == "PersistentVolumeClaim" && !limits_storage {
        let rule = "either minimum or maximum storage value is required, but neither was provided";
        errors.required(&path.child("limits"), rule);
    }
}

/// Checks that `min <= defaultRequest <= default <= max`, and that the ratio can be met.
fn amounts(item: view::LimitRangeItem<'_>, path: &Path, errors: &mut Errors) {
    let has_defaults = item.type_() != "Pod";
    let min = amount::from_view(item.min());
    let max = amount::from_view(item.max());
    let limits = amount::from_view(if has_defaults { item.default() } else { view::Map::default() });
    let requests = amount::from_view(if has_defaults { item.default_request() } else { view::Map::default() });

    let orders = [
        ("min", ("min", &min), ("max", &max)),
        ("defaultRequest", ("min", &min), ("default request", &requests)),
        ("defaultRequest", ("default request", &requests), ("max", &max)),
        ("defaultRequest", ("default request", &requests), ("default limit", &limits)),
        ("default", ("min", &min), ("default", &limits)),
        ("default", ("default", &limits), ("max", &max)),
    ];
    for (field, (lower_noun, lower), (upper_noun, upper)) in orders {
        for (name, low) in lower {
            if let Some(high) = upper.get(name).filter(|high| low > *high) {
                let rule = format!("{lower_noun} value {low} is greater than {upper_noun} value {high}");
                errors.invalid(&path.child(field).key(name), rule);
            }
        }
    }

    for (name, ratio) in amount::from_view(item.max_limit_request_ratio()) {
        let path = path.child("maxLimitRequestRatio").key(&name);
        if ratio < Quantity::from_milli(1000) {
            errors.invalid(&path, format!("ratio {ratio} is less than 1"));
        }
        if let Some((min, max)) = min.get(&name).zip(max.get(&name)) {
            let widest = max.nanos() as f64 / min.nanos() as f64;
            if ratio.nanos() as f64 / 1e9 > widest {
                errors.invalid(&path, format!("ratio {ratio} is greater than max/min = {widest:.6}"));
            }
        }
    }

    for (name, request) in requests.iter().filter(|(name, _)| !may_overcommit(name)) {
        if let Some(limit) = limits.get(name).filter(|limit| *limit != request) {
            let rule = format!("default value {limit} must equal to defaultRequest value {request} in {name}");
            errors.invalid(&path.child("defaultRequest").key(name), rule);
        }
    }
}
