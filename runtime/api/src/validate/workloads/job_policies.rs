//! Validation of a Job's `podFailurePolicy` and `successPolicy`.

use std::collections::BTreeSet;

use k8s_openapi::api::batch::v1::{JobSpec, PodFailurePolicyOnExitCodesRequirement, SuccessPolicy};

use crate::validate::errors::{Errors, Path};
use crate::validate::names;
use crate::validate::pod::text;

/// Maximum number of rules in a policy, and of condition patterns in a rule.
const MAX_RULES: usize = 20;
const MAX_EXIT_CODES: usize = 255;
const MAX_INDEXES_BYTES: usize = 64 << 10;

/// Validates the rules of the pod failure policy, which are at `path`.
pub(super) fn pod_failure_policy(spec: &JobSpec, path: &Path, errors: &mut Errors) {
    let Some(policy) = &spec.pod_failure_policy else { return };
    at_most(policy.rules.len(), MAX_RULES, path, errors);
    for (index, rule) in policy.rules.iter().enumerate().take(MAX_RULES + 1) {
        let path = path.index(index);
        choice(&rule.action, &["Count", "FailIndex", "FailJob", "Ignore"], &path.child("action"), errors);
        let lacks_limit = rule.action == "FailIndex" && spec.backoff_limit_per_index.is_none();
        errors.invalid_if(lacks_limit, &path.child("action"), "requires the backoffLimitPerIndex to be set");
        if let Some(codes) = &rule.on_exit_codes {
            exit_codes(codes, spec, &path.child("onExitCodes"), errors);
        }
        let (patterns, patterns_path) =
            (rule.on_pod_conditions.as_deref().unwrap_or_default(), path.child("onPodConditions"));
        at_most(patterns.len(), MAX_RULES, &patterns_path, errors);
        for (index, pattern) in patterns.iter().enumerate() {
            let path = patterns_path.index(index);
            errors.invalid_all(&path.child("type"), names::qualified(&pattern.type_));
            choice(text(&pattern.status), &["False", "True", "Unknown"], &path.child("status"), errors);
        }
        match (rule.on_exit_codes.is_some(), !patterns.is_empty()) {
            (true, true) => errors.invalid(&path, "specifying both OnExitCodes and OnPodConditions is not supported"),
            (false, false) => errors.invalid(&path, "specifying one of OnExitCodes and OnPodConditions is required"),
            _ => {}
        }
    }
}

fn exit_codes(codes: &PodFailurePolicyOnExitCodesRequirement, spec: &JobSpec, path: &Path, errors: &mut Errors) {
    choice(&codes.operator, &["In", "NotIn"], &path.child("operator"), errors);
    if let (Some(name), Some(pod)) = (&codes.container_name, &spec.template.spec) {
        let exists = pod.containers.iter().chain(pod.init_containers.iter().flatten()).any(|c| c.name == *name);
        let rule = "must be one of the container or initContainer names in the pod template";
        errors.invalid_if(!exists, &path.child("containerName"), rule);
    }
    let path = path.child("values");
    errors.invalid_if(codes.values.is_empty(), &path, "at least one value is required");
    errors.invalid_if(!codes.values.is_sorted(), &path, "must be ordered");
    at_most(codes.values.len(), MAX_EXIT_CODES, &path, errors);
    let mut known = BTreeSet::new();
    for (index, code) in codes.values.iter().enumerate() {
        let path = path.index(index);
        errors.invalid_if(codes.operator == "In" && *code == 0, &path, "must not be 0 for the In operator");
        if !known.insert(*code) {
            errors.duplicate(&path);
        }
    }
}

/// Validates the rules of the success policy, which are at `path`.
pub(super) fn success_policy(policy: &SuccessPolicy, completions: i32, path: &Path, errors: &mut Errors) {
    if policy.rules.is_empty() {
        errors.required(path, "at least one rules must be specified when the successPolicy is specified");
    }
    at_most(policy.rules.len(), MAX_RULES, path, errors);
    for (index, rule) in policy.rules.iter().enumerate() {
        let path = path.index(index);
        let indexes = rule.succeeded_indexes.as_ref().map(|indexes| {
            let path = path.child("succeededIndexes");
            if indexes.len() > MAX_INDEXES_BYTES {
                errors.too_long(&path, MAX_INDEXES_BYTES);
            }
            count_indexes(indexes, completions).unwrap_or_else(|why| {
                errors.invalid(&path, format!("error parsing succeededIndexes: {why}"));
                0
            })
        });
        let Some(count) = rule.succeeded_count else {
            if indexes.is_none() {
                errors.required(&path, "at least one of succeededCount or succeededIndexes must be specified");
            }
            continue;
        };
        let path = path.child("succeededCount");
        errors.not_negative(count.into(), &path);
        let limits = [
            (Some(completions), "specified completions"),
            (indexes, "indexes in the specified succeededIndexes field"),
        ];
        for (limit, noun) in limits {
            if let Some(limit) = limit.filter(|limit| count > *limit) {
                errors.invalid(&path, format!("must be less than or equal to {limit} (the number of {noun})"));
            }
        }
    }
}

/// Returns the number of indexes in a list such as `1,3-5`, which must increase and stay below `completions`.
fn count_indexes(list: &str, completions: i32) -> Result<i32, String> {
    let (mut count, mut previous) = (0, None);
    for interval in list.split(',').filter(|_| !list.is_empty()) {
        let limits: Vec<&str> = interval.split('-').collect();
        if limits.len() > 2 {
            return Err(format!(
                "the fragment {interval:?} violates the requirement that an index interval can have at most two \
                 parts separated by '-'"
            ));
        }
        for (position, limit) in limits.into_iter().enumerate() {
            let index: i32 =
                limit.parse().map_err(|_| format!("cannot convert string to integer for index: {limit:?}"))?;
            if index >= completions {
                return Err(format!("too large index: {limit:?}"));
            }
            count += match previous.replace(index) {
                Some(previous) if previous >= index => {
                    return Err(format!("non-increasing order, previous: {previous}, current: {index}"));
                }
                Some(first) if position == 1 => index - first,
                _ => 1,
            };
        }
    }
    Ok(count)
}

fn at_most(count: usize, max: usize, path: &Path, errors: &mut Errors) {
    if count > max {
        errors.too_many(path, max);
    }
}

/// Checks that a required string is one of `values`.
fn choice(value: &str, values: &[&str], path: &Path, errors: &mut Errors) {
    if value.is_empty() {
        errors.required(path, &format!("valid values: [\"{}\"]", values.join("\" \"")));
    } else {
        errors.one_of(value, path, values);
    }
}
