//! The Jobs of a CronJob in its status, and the history limits.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use serde_json::{Value, json};

use super::clock::is_far_ahead;
use super::{active, delete, is_deleted, scheduled_time};
use crate::job::terminal_condition;
use crate::status_draft::StatusDraft;
use crate::timing::stamp;
use crate::{Plan, order};

/// Sets `status.active` and `status.lastSuccessfulTime`, and reports the Jobs that are no longer active.
pub(super) fn report(cron_job: &CronJob, jobs: &[Job], now: Timestamp, status: &mut StatusDraft, plan: &mut Plan) {
    let stored = cron_job.status.as_ref();
    let by_uid: BTreeMap<_, _> = order::tree(jobs.iter().map(|job| (&job.metadata.uid, job)));
    for reference in stored.and_then(|stored| stored.active.as_ref()).into_iter().flatten() {
        let name = reference.name.as_deref().unwrap_or_default();
        match by_uid.get(&reference.uid).copied().map(terminal_condition) {
            Some(Some(condition)) => {
                plan.normal("SawCompletedJob", format!("Saw completed job: {name}, condition: {}", condition.type_));
            }
            None if cron_job.spec.concurrency_policy.as_deref() != Some("Replace") => {
                plan.normal("MissingJob", format!("Active job went missing: {name}"));
            }
            _ => {}
        }
    }
    let mut running: Vec<_> = active(jobs).map(|job| &job.metadata).collect();
    order::sort_by_key(&mut running, |job| &job.name);
    let references = running.iter().map(|job| {
        json!({"apiVersion": "batch/v1", "kind": "Job", "namespace": job.namespace, "name": job.name, "uid": job.uid})
    });
    status.set("active", if running.is_empty() { Value::Null } else { references.collect() });
    let completions = jobs.iter().filter_map(|job| job.status.as_ref()?.completion_time.as_ref());
    let successes = completions.chain(stored.and_then(|stored| stored.last_successful_time.as_ref()));
    if let Some(last) = successes.map(|time| time.0).max_by_key(|time| recency(*time, now)) {
        status.set("lastSuccessfulTime", stamp(last));
    }
}

/// Returns whether the status of a CronJob has yet to record the run or the result of a finished Job.
pub(crate) fn awaits(cron_job: &CronJob, job: &Job) -> bool {
    let is_owner =
        job.metadata.owner_references.iter().flatten().any(|it| Some(&it.uid) == cron_job.metadata.uid.as_ref());
    if !is_owner || cron_job.metadata.deletion_timestamp.is_some() {
        return false;
    }
    let Some(status) = &cron_job.status else { return true };
    let completion = job.status.as_ref().and_then(|status| status.completion_time.as_ref());
    status.active.iter().flatten().any(|reference| reference.uid == job.metadata.uid)
        || scheduled_time(job) > status.last_schedule_time.as_ref().map(|time| time.0)
        || completion > status.last_successful_time.as_ref()
}

/// Deletes the oldest finished Jobs that exceed the history limits.
pub(super) fn prune(cron_job: &CronJob, jobs: &[Job], now: Timestamp, plan: &mut Plan) {
    let spec = &cron_job.spec;
    for (kind, limit) in [("Complete", spec.successful_jobs_history_limit), ("Failed", spec.failed_jobs_history_limit)]
    {
        let Some(limit) = limit.and_then(|limit| usize::try_from(limit).ok()) else { continue };
        let has_ended = |job: &&Job| terminal_condition(job).is_some_and(|condition| condition.type_ == kind);
        let mut finished: Vec<&Job> = jobs.iter().filter(has_ended).filter(|job| !is_deleted(job)).collect();
        order::sort_by_key(&mut finished, |job| {
            let started = job.status.as_ref().and_then(|status| status.start_time.as_ref());
            (started.map(|time| recency(time.0, now)), &job.metadata.name)
        });
        plan.writes.extend(finished[..finished.len().saturating_sub(limit)].iter().map(|job| delete(job)));
    }
}

/// Orders times from old to recent. A time in the far future predates a reset of the clock, so it is old.
fn recency(time: Timestamp, now: Timestamp) -> (bool, Timestamp) {
    (!is_far_ahead(time, now), time)
}
