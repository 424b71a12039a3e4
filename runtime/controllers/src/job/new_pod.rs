//! The pods that a Job creates.

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use super::policies::{Action, failure_action};
use super::{Input, TRACKING_FINALIZER, annotated_number};
use crate::template::pod_from_template;
use crate::{Kind, PodInfo, Write};

/// Annotation and label with the index of a pod.
pub(super) const COMPLETION_INDEX: &str = "batch.kubernetes.io/job-completion-index";
/// Annotation with the number of earlier failures of the index that count towards `backoffLimitPerIndex`.
pub(super) const FAILURE_COUNT: &str = "batch.kubernetes.io/job-index-failure-count";
/// Annotation with the number of earlier failures of the index that `podFailurePolicy` ignored.
const IGNORED_FAILURE_COUNT: &str = "batch.kubernetes.io/job-index-ignored-failure-count";
const INDEX_VARIABLE: &str = "JOB_COMPLETION_INDEX";
/// Length to which the API server truncates a `generateName`.
const MAX_GENERATE_NAME: usize = 58;

/// Returns the creation of a pod. `predecessor` is the last failed pod of the same index.
pub(super) fn create(input: Input<'_>, index: Option<usize>, predecessor: Option<&PodInfo>) -> Write {
    let mut pod = pod_from_template(&input.spec.template, Kind::of::<Job>(), &input.job.metadata);
    append_unless(&mut pod["metadata"]["finalizers"], TRACKING_FINALIZER.into(), |it| it == TRACKING_FINALIZER);
    if let Some(index) = index {
        set_index(&mut pod, input.job.metadata.name.as_deref().unwrap_or_default(), index);
    }
    if input.spec.backoff_limit_per_index.is_some() {
        let inherited = |key, is_ignored| {
            predecessor.map_or(0, |old| {
                let is_same_kind = (failure_action(input, old) == Action::Ignore) == is_ignored;
                annotated_number(old, key).unwrap_or(0) + usize::from(is_same_kind)
            })
        };
        let annotations = &mut pod["metadata"]["annotations"];
        annotations[FAILURE_COUNT] = inherited(FAILURE_COUNT, false).to_string().into();
        if let ignored @ 1.. = inherited(IGNORED_FAILURE_COUNT, true) {
            annotations[IGNORED_FAILURE_COUNT] = ignored.to_string().into();
        }
    }
    Write::Create { kind: Kind::of::<Pod>(), object: pod }
}

/// Returns the number of pods of the same index that failed before this one, including ignored failures.
pub(super) fn earlier_failures(pod: &PodInfo) -> usize {
    [FAILURE_COUNT, IGNORED_FAILURE_COUNT].into_iter().filter_map(|key| annotated_number(pod, key)).sum()
}

fn set_index(pod: &mut Value, job_name: &str, index: usize) {
    let suffix = format!("-{index}-");
    let prefix = job_name.get(..MAX_GENERATE_NAME - suffix.len()).unwrap_or(job_name);
    pod["metadata"]["generateName"] = format!("{prefix}{suffix}").into();
    pod["metadata"]["annotations"][COMPLETION_INDEX] = index.to_string().into();
    pod["metadata"]["labels"][COMPLETION_INDEX] = index.to_string().into();
    pod["spec"]["hostname"] = format!("{job_name}-{index}").into();
    let source = json!({"apiVersion": "v1", "fieldPath": format!("metadata.labels['{COMPLETION_INDEX}']")});
    let variable = json!({"name": INDEX_VARIABLE, "valueFrom": {"fieldRef": source}});
    for list in ["initContainers", "containers"] {
        for container in pod["spec"].get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            append_unless(&mut container["env"], variable.clone(), |it| it["name"] == INDEX_VARIABLE);
        }
    }
}

fn append_unless(list: &mut Value, item: Value, is_same: fn(&Value) -> bool) {
    match list.as_array_mut() {
        Some(items) if items.iter().any(is_same) => {}
        Some(items) => items.push(item),
        None => *list = vec![item].into(),
    }
}
