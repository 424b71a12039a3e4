//! Validation of Deployments and DaemonSets, and of the limits of a rolling update.

use k8s_openapi::api::apps::v1::{DaemonSet, Deployment};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::{immutable, not_negative, template};
use crate::gates::Gates;
use crate::validate::errors::{Errors, Path};
use crate::validate::pod::text;

const PERCENT: &str = "a valid percent string must be a numeric string followed by an ending '%' (e.g. '1%',  or \
    '93%', regex used for validation is '[0-9]+%')";

pub(super) fn deployment(new: &Deployment, old: Option<&Deployment>, gates: &Gates, errors: &mut Errors) {
    let (spec, path) = (&new.spec, Path::new("spec"));
    let numbers = [
        (spec.replicas, "replicas"),
        (spec.min_ready_seconds, "minReadySeconds"),
        (spec.revision_history_limit, "revisionHistoryLimit"),
        (spec.progress_deadline_seconds, "progressDeadlineSeconds"),
    ];
    not_negative(&numbers, &path, errors);
    if spec.progress_deadline_seconds.is_some_and(|seconds| seconds <= spec.min_ready_seconds.unwrap_or_default()) {
        errors.invalid(&path.child("progressDeadlineSeconds"), "must be greater than minReadySeconds");
    }
    template::selector(&spec.selector, &spec.template, "deployment", errors);
    template::long_running(&spec.template, "ReplicaSet", gates, errors);
    if let Some(old) = old {
        immutable(&spec.selector, &old.spec.selector, "selector", errors);
    }
    let Some(strategy) = &spec.strategy else { return };
    let rolling_path = path.child("strategy.rollingUpdate");
    match (text(&strategy.type_), &strategy.rolling_update) {
        ("Recreate", Some(_)) => {
            errors.forbidden(&rolling_path, "may not be specified when strategy `type` is 'Recreate'");
        }
        ("RollingUpdate", Some(rolling)) => {
            let path = rolling_path.child("maxUnavailable");
            let unavailable = share(rolling.max_unavailable.as_ref(), &path, errors);
            let surge = count_or_percent(rolling.max_surge.as_ref(), &rolling_path.child("maxSurge"), errors);
            errors.invalid_if(unavailable == 0 && surge == 0, &path, "may not be 0 when `maxSurge` is 0");
        }
        (other, _) => errors.one_of(other, &path.child("strategy"), &["Recreate", "RollingUpdate"]),
    }
}

pub(super) fn daemon_set(new: &DaemonSet, old: Option<&DaemonSet>, gates: &Gates, errors: &mut Errors) {
    let (spec, path) = (&new.spec, Path::new("spec"));
    let numbers = [(spec.min_ready_seconds, "minReadySeconds"), (spec.revision_history_limit, "revisionHistoryLimit")];
    not_negative(&numbers, &path, errors);
    template::selector(&spec.selector, &spec.template, "daemonset", errors);
    template::long_running(&spec.template, "DaemonSet", gates, errors);
    if let Some(old) = old {
        immutable(&spec.selector, &old.spec.selector, "selector", errors);
    }
    let Some(strategy) = &spec.update_strategy else { return };
    let path = path.child("updateStrategy");
    let ("RollingUpdate", Some(rolling)) = (text(&strategy.type_), &strategy.rolling_update) else {
        return errors.one_of(text(&strategy.type_), &path, &["RollingUpdate", "OnDelete"]);
    };
    let (unavailable_path, surge_path) =
        (path.child("rollingUpdate.maxUnavailable"), path.child("rollingUpdate.maxSurge"));
    let unavailable = share(rolling.max_unavailable.as_ref(), &unavailable_path, errors);
    let surge = share(rolling.max_surge.as_ref(), &surge_path, errors);
    errors.invalid_if(unavailable != 0 && surge != 0, &surge_path, "may not be set when maxUnavailable is non-zero");
    if unavailable == 0 && surge == 0 {
        errors.required(&unavailable_path, "cannot be 0 when maxSurge is 0");
    }
}

/// Validates a number of pods or a percentage of at most 100, and returns the number.
pub(super) fn share(value: Option<&IntOrString>, path: &Path, errors: &mut Errors) -> i64 {
    let number = count_or_percent(value, path, errors);
    let is_percent = matches!(value, Some(IntOrString::String(_)));
    errors.invalid_if(is_percent && number > 100, path, "must not be greater than 100%");
    number
}

/// Validates a number of pods or a percentage, and returns the number. An absent or malformed value counts as 0.
fn count_or_percent(value: Option<&IntOrString>, path: &Path, errors: &mut Errors) -> i64 {
    match value {
        None => 0,
        Some(IntOrString::Int(count)) => {
            errors.not_negative((*count).into(), path);
            (*count).into()
        }
        Some(IntOrString::String(text)) => {
            let is_number = |digits: &&str| !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
            let digits = text.strip_suffix('%').filter(is_number);
            errors.invalid_if(digits.is_none(), path, PERCENT);
            digits.map_or(0, |digits| digits.parse().unwrap_or(i64::MAX))
        }
    }
}
