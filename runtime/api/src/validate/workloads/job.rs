//! Validation of Jobs.

use std::collections::BTreeMap;

use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{Container, PodTemplateSpec};

use super::template::{self, SELECTOR_MISMATCH};
use super::{immutable, job_policies, name, not_negative};
use crate::gates::Gates;
use crate::validate::errors::{Errors, Path};
use crate::validate::pod::text;
use crate::validate::{affinity, ingress, names};

/// The labels of a Job's pods that hold the Job's name.
pub const JOB_NAME_LABELS: [&str; 2] = ["batch.kubernetes.io/job-name", "job-name"];
/// The labels of a Job's pods that hold the Job's UID. The generated selector uses the first one.
pub const JOB_UID_LABELS: [&str; 2] = ["batch.kubernetes.io/controller-uid", "controller-uid"];

/// Maximum `parallelism` and `maxFailedIndexes` of an indexed Job.
const MAX_INDEXES: i32 = 100_000;
/// Maximum `parallelism` and `maxFailedIndexes` with a per-index back-off limit and more completions than that.
const MAX_INDEXES_OF_LARGE_JOB: i32 = 10_000;
const MAX_MANAGED_BY_BYTES: usize = 63;
const REQUIRES_INDEXED: &str = "requires indexed completion mode";

pub(super) fn job(new: &Job, old: Option<&Job>, gates: &Gates, errors: &mut Errors) {
    let path = Path::new("spec");
    let Some(spec) = &new.spec else { return errors.required(&path, "") };
    validate_spec(spec, gates, &path, errors);
    let mut labels = template::labels(&spec.template);
    let is_generated = old.is_none() && spec.manual_selector != Some(true);
    if is_generated {
        generated_labels(new, spec, &mut labels, errors);
    }
    affinity::label_selector(spec.selector.as_ref(), &path.child("selector"), errors);
    if spec.selector.is_none() && !is_generated {
        errors.required(&path.child("selector"), "");
    }
    if spec.selector.as_ref().map_or(!is_generated, |selector| template::rejects(selector, &labels)) {
        errors.invalid(&path.child("template.metadata.labels"), SELECTOR_MISMATCH);
    }
    if let Some(completions) = spec.completions.filter(|completions| *completions > 0 && is_indexed(spec)) {
        let hostname = format!("{}-{}", name(&new.metadata), completions - 1);
        if !names::label(&hostname).is_empty() {
            let rule = format!("will not able to create pod with invalid DNS label: {hostname}");
            errors.invalid(&Path::new("metadata.name"), rule);
        }
    }
    if let Some(old) = old {
        update(spec, old, errors);
    }
}

/// Adds the labels that the API server generates, and checks that the template and the selector agree with them.
fn generated_labels(job: &Job, spec: &JobSpec, labels: &mut BTreeMap<String, String>, errors: &mut Errors) {
    let name = name(&job.metadata);
    errors.invalid_all(&Path::new("spec.template.labels"), names::label_value(&name));
    let by_name = JOB_NAME_LABELS.map(|key| (key.to_owned(), name.clone()));
    let by_uid = job.metadata.uid.iter().flat_map(|uid| JOB_UID_LABELS.map(|key| (key.to_owned(), uid.clone())));
    let generated: BTreeMap<String, String> = by_name.into_iter().chain(by_uid).collect();
    for (key, value) in &generated {
        if labels.entry(key.clone()).or_insert_with(|| value.clone()) != value {
            errors.invalid(&Path::new("spec.template.metadata.labels").key(key), format!("must be '{value}'"));
        }
    }
    let is_custom = spec.selector.as_ref().is_some_and(|selector| template::rejects(selector, &generated));
    errors.invalid_if(is_custom, &Path::new("spec.selector"), "`selector` not auto-generated");
}

/// Checks the rules that apply both to a Job and to the job template of a CronJob.
pub(super) fn validate_spec(spec: &JobSpec, gates: &Gates, path: &Path, errors: &mut Errors) {
    let numbers = [
        (spec.parallelism, "parallelism"),
        (spec.completions, "completions"),
        (spec.backoff_limit, "backoffLimit"),
        (spec.ttl_seconds_after_finished, "ttlSecondsAfterFinished"),
        (spec.backoff_limit_per_index, "backoffLimitPerIndex"),
        (spec.max_failed_indexes, "maxFailedIndexes"),
    ];
    not_negative(&numbers, path, errors);
    errors.not_negative(spec.active_deadline_seconds.unwrap_or_default(), &path.child("activeDeadlineSeconds"));
    if spec.max_failed_indexes.is_some() && spec.backoff_limit_per_index.is_none() {
        errors.required(&path.child("backoffLimitPerIndex"), "when maxFailedIndexes is specified");
    }
    if let Some(manager) = &spec.managed_by {
        ingress::controller_name(manager, MAX_MANAGED_BY_BYTES, &path.child("managedBy"), errors);
    }
    match spec.completion_mode.as_deref().unwrap_or("NonIndexed") {
        "Indexed" => indexed(spec, path, errors),
        "NonIndexed" => {
            let per_index = spec.backoff_limit_per_index.is_some();
            errors.invalid_if(per_index, &path.child("backoffLimitPerIndex"), REQUIRES_INDEXED);
            errors.invalid_if(spec.max_failed_indexes.is_some(), &path.child("maxFailedIndexes"), REQUIRES_INDEXED);
            errors.invalid_if(spec.success_policy.is_some(), &path.child("successPolicy"), REQUIRES_INDEXED);
        }
        _ => errors.not_supported(&path.child("completionMode"), &["NonIndexed", "Indexed"]),
    }
    job_policies::pod_failure_policy(spec, &path.child("podFailurePolicy.rules"), errors);
    let has_failure_policy = spec.pod_failure_policy.is_some();
    if let Some(policy) = &spec.pod_replacement_policy {
        let supported: &[&str] = if has_failure_policy { &["Failed"] } else { &["Failed", "TerminatingOrFailed"] };
        errors.one_of(policy, &path.child("podReplacementPolicy"), supported);
    }
    template::validate(&spec.template, gates, &path.child("template"), errors);
    let path = path.child("template.spec.restartPolicy");
    match spec.template.spec.as_ref().map_or("", |pod| text(&pod.restart_policy)) {
        "" | "Always" => errors.required(&path, "valid values: \"OnFailure\", \"Never\""),
        "OnFailure" if has_failure_policy => {
            errors.invalid(&path, "only \"Never\" is supported when podFailurePolicy is specified");
        }
        other => errors.one_of(other, &path, &["OnFailure", "Never"]),
    }
}

fn is_indexed(spec: &JobSpec) -> bool {
    spec.completion_mode.as_deref() == Some("Indexed")
}

fn indexed(spec: &JobSpec, path: &Path, errors: &mut Errors) {
    let mut at_most = |value: Option<i32>, field: &str, limit: i32, condition: &str| {
        if value.is_some_and(|value| value > limit) {
            errors.invalid(&path.child(field), format!("must be less than or equal to {limit}{condition}"));
        }
    };
    at_most(spec.parallelism, "parallelism", MAX_INDEXES, " when completion mode is Indexed");
    at_most(spec.max_failed_indexes, "maxFailedIndexes", MAX_INDEXES, "");
    if spec.completions > Some(MAX_INDEXES) && spec.backoff_limit_per_index.is_some() {
        let condition = format!(" when completions are above {MAX_INDEXES} and used with backoff limit per index");
        at_most(spec.parallelism, "parallelism", MAX_INDEXES_OF_LARGE_JOB, &condition);
        at_most(spec.max_failed_indexes, "maxFailedIndexes", MAX_INDEXES_OF_LARGE_JOB, &condition);
        if spec.max_failed_indexes.is_none() {
            let rule = format!("must be specified when completions is above {MAX_INDEXES}");
            errors.required(&path.child("maxFailedIndexes"), &rule);
        }
    }
    let Some(completions) = spec.completions else {
        return errors.required(&path.child("completions"), "when completion mode is Indexed");
    };
    let exceeds = spec.max_failed_indexes > Some(completions);
    errors.invalid_if(exceeds, &path.child("maxFailedIndexes"), "must be less than or equal to completions");
    if let Some(policy) = &spec.success_policy {
        job_policies::success_policy(policy, completions, &path.child("successPolicy.rules"), errors);
    }
}

fn update(new: &JobSpec, old_job: &Job, errors: &mut Errors) {
    let Some(old) = &old_job.spec else { return };
    if !is_indexed(new) {
        immutable(&new.completions, &old.completions, "completions", errors);
    } else if new.completions.is_some() && new.completions != old.completions && new.completions != new.parallelism {
        errors.invalid(&Path::new("spec.completions"), "can only be modified in tandem with spec.parallelism");
    }
    immutable(&new.selector, &old.selector, "selector", errors);
    immutable(&new.completion_mode, &old.completion_mode, "completionMode", errors);
    immutable(&new.pod_failure_policy, &old.pod_failure_policy, "podFailurePolicy", errors);
    immutable(&new.backoff_limit_per_index, &old.backoff_limit_per_index, "backoffLimitPerIndex", errors);
    immutable(&new.managed_by, &old.managed_by, "managedBy", errors);
    immutable(&new.success_policy, &old.success_policy, "successPolicy", errors);
    if old.suspend == Some(true) && has_no_running_pods(old_job) {
        immutable(&fixed_part(&new.template).spec, &fixed_part(&old.template).spec, "template.spec", errors);
    } else {
        immutable(&new.template, &old.template, "template", errors);
    }
}

/// Returns whether a suspended Job has never started, or its controller has stopped all of its pods.
fn has_no_running_pods(job: &Job) -> bool {
    job.status.as_ref().is_none_or(|status| {
        let mut conditions = status.conditions.iter().flatten();
        let is_suspended = conditions.any(|condition| condition.type_ == "Suspended" && condition.status == "True");
        status.active.unwrap_or_default() == 0 && (status.start_time.is_none() || is_suspended)
    })
}

/// Returns a template without the scheduling directives and resources, which may change while a Job is suspended.
fn fixed_part(template: &PodTemplateSpec) -> PodTemplateSpec {
    let mut template = template.clone();
    if let Some(spec) = &mut template.spec {
        (spec.node_selector, spec.tolerations, spec.scheduling_gates) = (None, None, None);
        spec.affinity.get_or_insert_default().node_affinity = None;
        let containers = spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten());
        containers.for_each(|container: &mut Container| container.resources = None);
    }
    template
}
