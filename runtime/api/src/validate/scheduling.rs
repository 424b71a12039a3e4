//! Validation of PriorityClasses, RuntimeClasses and pod groups.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1 as k8s;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;

use super::errors::{Errors, FieldError, Path};
use super::objects::{ObjectRules, Report};
use super::{metadata, names, placement, resources};
use crate::json::text;
use crate::{Gates, from_json, view};

/// The name, value and description of each PriorityClass that always exists.
pub const SYSTEM_PRIORITY_CLASSES: [(&str, i32, &str); 2] = [
    (
        "system-cluster-critical",
        2_000_000_000,
        "Used for system critical pods that must run in the cluster, but can be moved to another node if necessary.",
    ),
    (
        "system-node-critical",
        2_000_001_000,
        "Used for system critical pods that must not be moved from their current node.",
    ),
];

/// The default `preemptionPolicy`.
pub const PREEMPT_LOWER_PRIORITY: &str = "PreemptLowerPriority";

const MAX_USER_PRIORITY: i64 = 1_000_000_000;
const IMMUTABLE: &str = "field is immutable";
const IMMUTABLE_GROUP_FIELDS: [&str; 8] = [
    "disruptionMode",
    "parentCompositePodGroupName",
    "preemptionPolicy",
    "priority",
    "priorityClassName",
    "resourceClaims",
    "schedulingConstraints",
    "workloadRef",
];

/// Returns the errors that prevent a decoded and defaulted object from being created.
pub fn validate(object: &Value) -> Vec<FieldError> {
    Object::new(object).validate()
}

/// Returns the errors that prevent `new` from replacing `old`.
pub fn validate_update(old: &Value, new: &Value) -> Vec<FieldError> {
    Object::new(new).validate_update(&Object::new(old))
}

struct Object<'a> {
    metadata: ObjectMeta,
    json: &'a Value,
}

impl<'a> Object<'a> {
    fn new(json: &'a Value) -> Self {
        Self { metadata: from_json(&json["metadata"]).unwrap_or_default(), json }
    }
}

impl ObjectRules for Object<'_> {
    fn object_meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn rules(&self, Report(errors): &mut Report<'_>) {
        match text(&self.json["kind"]) {
            "PriorityClass" => priority_class(self.json, errors),
            "RuntimeClass" => runtime_class(self.json, errors),
            kind => group(self.json, kind == "CompositePodGroup", errors),
        }
    }

    fn update_rules(&self, old: &Self, Report(errors): &mut Report<'_>) {
        let (old, new) = (old.json, self.json);
        for field in ["value", "preemptionPolicy", "handler"] {
            errors.invalid_if(old[field] != new[field], &Path::new(field), IMMUTABLE);
        }
        let (old_spec, spec, path) = (&old["spec"], &new["spec"], Path::new("spec"));
        for field in IMMUTABLE_GROUP_FIELDS {
            errors.invalid_if(old_spec[field] != spec[field], &path.child(field), IMMUTABLE);
        }
        // Only `minCount` may change.
        let fixed = |policy: &'_ Value| (policy["gang"].is_null(), policy["gang"]["minGroupCount"].as_i64());
        let is_changed = fixed(&old_spec["schedulingPolicy"]) != fixed(&spec["schedulingPolicy"]);
        errors.invalid_if(is_changed, &path.child("schedulingPolicy"), IMMUTABLE);
    }
}

fn priority_class(class: &Value, errors: &mut Errors) {
    let class = view::PriorityClass::new(class);
    let name = class.meta().name();
    let value = class.value().unwrap_or(0);

    if name.starts_with("system-") {
        let cause = match SYSTEM_PRIORITY_CLASSES.iter().find(|(known, ..)| *known == name) {
            None => Some(format!("{name} is not a known system priority class")),
            Some((_, fixed, _)) if i64::from(*fixed) != value => {
                Some(format!("value of {name} PriorityClass must be {fixed}"))
            }
            Some(_) if class.global_default() == Some(true) => {
                Some(format!("globalDefault of {name} PriorityClass must be false"))
            }
            Some(_) => None,
        };
        if let Some(cause) = cause {
            let rule = "priority class names with 'system-' prefix are reserved for system use only";
            errors.forbidden(&Path::new("metadata.name"), format!("{rule}. error: {cause}"));
        }
    } else if value > MAX_USER_PRIORITY {
        let rule = format!("maximum allowed value of a user defined priority is {MAX_USER_PRIORITY}");
        errors.forbidden(&Path::new("value"), rule);
    }
    preemption_policy(class.preemption_policy_opt(), &Path::new("preemptionPolicy"), errors);
}

fn preemption_policy(policy: Option<&str>, path: &Path, errors: &mut Errors) {
    if let Some(policy) = policy {
        errors.required_one_of(Some(policy), path, &[PREEMPT_LOWER_PRIORITY, "Never"]);
    }
}

fn runtime_class(class: &Value, errors: &mut Errors) {
    errors.invalid_all(&Path::new("handler"), names::label(text(&class["handler"])));
    let limits = from_json(&class["overhead"]["podFixed"]).ok();
    let overhead = k8s::ResourceRequirements { limits, ..Default::default() };
    let path = Path::new("overhead");
    resources::validate(&overhead, resources::container_resource_name, &BTreeSet::new(), &path, errors);

    let (scheduling, path) = (&class["scheduling"], Path::new("scheduling"));
    let selector: Option<BTreeMap<String, String>> = from_json(&scheduling["nodeSelector"]).ok();
    metadata::labels(selector.as_ref(), &path.child("nodeSelector"), errors);
    let tolerations: Vec<k8s::Toleration> = from_json(&scheduling["tolerations"]).unwrap_or_default();
    placement::tolerations(&tolerations, &Gates::default(), &path.child("tolerations"), errors);

    let mut seen = std::collections::BTreeSet::new();
    for (index, toleration) in tolerations.iter().enumerate() {
        let k8s::Toleration { key, operator, value, effect, .. } = toleration;
        if !seen.insert([key, operator, value, effect].map(|text| text.as_deref().unwrap_or_default())) {
            errors.duplicate(&path.child("tolerations").index(index));
        }
    }
}

fn group(group: &Value, is_composite: bool, errors: &mut Errors) {
    let (spec, path) = (&group["spec"], Path::new("spec"));
    let policy_path = path.child("schedulingPolicy");
    exactly_one(&spec["schedulingPolicy"], ["basic", "gang"], &policy_path, errors);
    exactly_one(&spec["disruptionMode"], ["single", "all"], &path.child("disruptionMode"), errors);
    if let Some(gang) = spec["schedulingPolicy"].get("gang") {
        let field = if is_composite { "minGroupCount" } else { "minCount" };
        let path = policy_path.child("gang").child(field);
        match gang[field].as_i64().unwrap_or(0) {
            0 => errors.required(&path, ""),
            count => errors.invalid_if(count < 0, &path, "must be greater than or equal to 1"),
        }
    }
    for field in ["parentCompositePodGroupName", "priorityClassName"] {
        if let Some(name) = spec[field].as_str() {
            errors.invalid_all(&path.child(field), names::subdomain(name));
        }
    }

    let group = view::PodGroup::new(group);
    let spec = group.spec();
    preemption_policy(spec.preemption_policy_opt(), &path.child("preemptionPolicy"), errors);
    let path = path.child("workloadRef");
    match spec.workload_ref().if_set() {
        Some(workload) => {
            errors.invalid_all(&path.child("workloadName"), names::subdomain(workload.workload_name()));
            errors.invalid_all(&path.child("templateName"), names::label(workload.template_name()));
        }
        None if is_composite => errors.required(&path, ""),
        None if spec.parent_composite_pod_group_name_opt().is_some() => {
            errors.required(&path, "must be set when parentCompositePodGroupName is set");
        }
        None => {}
    }
    for (index, condition) in group.status().conditions().enumerate() {
        let path = Path::new("status.conditions").index(index);
        errors.invalid_all(&path.child("type"), names::qualified(condition.type_()));
        errors.one_of(condition.status(), &path.child("status"), &["False", "True", "Unknown"]);
    }
}

/// Checks that exactly one member of a union is set.
fn exactly_one(union: &Value, [first, second]: [&str; 2], path: &Path, errors: &mut Errors) {
    match (union[first].is_null(), union[second].is_null()) {
        (true, true) => errors.invalid(path, format!("must specify one of: `{first}`, `{second}`")),
        (false, false) => errors.invalid(path, format!("must specify exactly one of: `{first}`, `{second}`")),
        _ => {}
    }
}
