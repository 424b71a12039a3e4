//! Validation of ReplicaSets and ReplicationControllers.

use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::ReplicationController;

use super::template::{self, SELECTOR_MISMATCH};
use super::{immutable, not_negative};
use crate::gates::Gates;
use crate::validate::errors::{Errors, Path};

pub(super) fn replica_set(new: &ReplicaSet, old: Option<&ReplicaSet>, gates: &Gates, errors: &mut Errors) {
    let (spec, path) = (&new.spec, Path::new("spec"));
    not_negative(&[(spec.replicas, "replicas"), (spec.min_ready_seconds, "minReadySeconds")], &path, errors);
    if let Some(old) = old {
        immutable(&spec.selector, &old.spec.selector, "selector", errors);
    }
    let Some(pod) = &spec.template else { return errors.required(&path.child("template"), "") };
    // Upstream's message names a Deployment for a ReplicaSet too.
    template::selector(&spec.selector, pod, "deployment", errors);
    template::long_running(pod, "ReplicaSet", gates, errors);
}

pub(super) fn replication_controller(
    new: &ReplicationController,
    _: Option<&ReplicationController>,
    gates: &Gates,
    errors: &mut Errors,
) {
    let path = Path::new("spec");
    let Some(spec) = &new.spec else { return errors.required(&path, "") };
    not_negative(&[(spec.replicas, "replicas"), (spec.min_ready_seconds, "minReadySeconds")], &path, errors);
    if spec.selector.as_ref().is_none_or(|selector| selector.is_empty()) {
        errors.required(&path.child("selector"), "");
    }
    let Some(pod) = &spec.template else { return errors.required(&path.child("template"), "") };
    let labels = template::labels(pod);
    let differs = spec.selector.iter().flatten().any(|(key, value)| labels.get(key) != Some(value));
    errors.invalid_if(differs, &path.child("template.metadata.labels"), SELECTOR_MISMATCH);
    template::long_running(pod, "ReplicationController", gates, errors);
}
