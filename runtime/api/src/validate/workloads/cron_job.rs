//! Validation of CronJobs.

use k8s_openapi::api::batch::v1::CronJob;

use super::{job, name, not_negative};
use crate::gates::Gates;
use crate::schedule::{self, Schedule};
use crate::validate::errors::{Errors, Path};

/// Maximum length of a CronJob's name, which leaves room for the suffix of its Jobs.
const MAX_NAME_BYTES: usize = 52;

pub(super) fn cron_job(new: &CronJob, old: Option<&CronJob>, gates: &Gates, errors: &mut Errors) {
    let (spec, path) = (&new.spec, Path::new("spec"));
    if old.is_none() && name(&new.metadata).len() > MAX_NAME_BYTES {
        errors.invalid(&Path::new("metadata.name"), format!("must be no more than {MAX_NAME_BYTES} characters"));
    }
    validate_schedule(&spec.schedule, &path.child("schedule"), errors);
    // A stored zone is not checked again, because the device's time zone database may have changed.
    if let Some(zone) = spec.time_zone.as_ref().filter(|_| old.is_none_or(|old| old.spec.time_zone != spec.time_zone)) {
        time_zone(zone, &path.child("timeZone"), errors);
    }
    errors.not_negative(spec.starting_deadline_seconds.unwrap_or_default(), &path.child("startingDeadlineSeconds"));
    let limits = [
        (spec.successful_jobs_history_limit, "successfulJobsHistoryLimit"),
        (spec.failed_jobs_history_limit, "failedJobsHistoryLimit"),
    ];
    not_negative(&limits, &path, errors);
    if let Some(policy) = &spec.concurrency_policy {
        errors.one_of(policy, &path.child("concurrencyPolicy"), &["Allow", "Forbid", "Replace"]);
    }
    let path = path.child("jobTemplate.spec");
    let Some(job) = &spec.job_template.spec else { return errors.required(&path, "") };
    job::validate_spec(job, gates, &path, errors);
    errors.invalid_if(job.selector.is_some(), &path.child("selector"), "`selector` will be auto-generated");
    if job.manual_selector == Some(true) {
        errors.not_supported(&path.child("manualSelector"), &["nil", "false"]);
    }
}

fn validate_schedule(text: &str, path: &Path, errors: &mut Errors) {
    if text.is_empty() {
        errors.required(path, "");
    } else if text.contains("TZ") {
        errors.invalid(path, "cannot use TZ or CRON_TZ in schedule, use timeZone field instead");
    } else if let Err(why) = Schedule::parse(text) {
        errors.invalid(path, why);
    }
}

fn time_zone(name: &str, path: &Path, errors: &mut Errors) {
    if name.is_empty() {
        errors.invalid(path, "timeZone must be nil or non-empty string");
    } else if name.eq_ignore_ascii_case("Local") {
        errors.invalid(path, "timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones");
    } else if let Err(why) = schedule::time_zone(name) {
        errors.invalid(path, why);
    }
}
