//! The CronJob controller.
//!
//! A run is recorded by the creation of its Job, whose name and annotation contain the scheduled time. The next
//! reconciliation copies that time to `status.lastScheduleTime` before it deletes any Job.

mod clock;
mod history;

use husk_api::schedule::{Schedule, time_zone};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use serde_json::json;

use self::clock::Resets;
pub(crate) use self::history::awaits;
use crate::job::terminal_condition;
use crate::status_draft::StatusDraft;
use crate::template::controller_reference;
use crate::timing::{plus, stamp};
use crate::{Context, Kind, Plan, Propagation, Target, Write};

/// Annotation of a Job with the time for which it was scheduled.
const SCHEDULED_TIMESTAMP: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";

/// Number of missed runs above which a warning is recorded.
const MANY_MISSED: usize = 100;

/// Reconciles a CronJob.
pub fn reconcile(context: Context<'_>, cron_job: &CronJob, jobs: &[Job]) -> Plan {
    let mut plan = Plan::default();
    if cron_job.metadata.deletion_timestamp.is_some() {
        return plan;
    }
    let now = context.now;
    let mut status = StatusDraft::new(target(cron_job), json!(cron_job.status), now);
    let resets = Resets::new(cron_job);
    let mut start = resets.period_start(cron_job, now, &mut plan);
    let unrecorded = jobs.iter().filter_map(scheduled_time).filter(|time| *time > start);
    let unrecorded = unrecorded.filter(|time| !resets.is_superseded(*time, start, now));
    if let Some(time) = unrecorded.filter(|time| !clock::is_far_ahead(*time, now)).max() {
        start = time;
        status.set("lastScheduleTime", stamp(time));
    }
    history::report(cron_job, jobs, now, &mut status, &mut plan);
    let mut run = Vec::new();
    if cron_job.spec.suspend != Some(true)
        && let Some((schedule, zone)) = parse(cron_job, &mut plan)
    {
        let due = schedule.previous(start, now, &zone);
        match schedule.next(due.unwrap_or(start), &zone) {
            Some(next) => plan.wake(next),
            None => plan.warning("InvalidSchedule", never_fires(&cron_job.spec.schedule)),
        }
        if schedule.next(now, &zone).is_some_and(|next| next < start) {
            plan.warning("SkippedRun", clock::waiting_message(start));
        }
        if let Some(time) = due.filter(|time| resets.has_run(*time, start, schedule.next(start, &zone))) {
            plan.warning("SkippedRun", clock::skipped_message(time));
        } else if let Some(time) = due {
            let name = job_name(cron_job, time);
            if jobs.iter().any(|job| job.metadata.name.as_ref() == Some(&name)) {
                status.set("lastScheduleTime", stamp(time));
            } else if context.create_error.is_none() && may_start(cron_job, jobs, time, now, &mut plan) {
                warn_of_missed_runs(cron_job, &schedule, &zone, start, now, &mut plan);
                let replaces = cron_job.spec.concurrency_policy.as_deref() == Some("Replace");
                run.extend(active(jobs).filter(|job| replaces && !is_deleted(job)).map(delete));
                run.push(create(cron_job, name, time, &zone));
            }
        }
    }
    status.write(&mut plan);
    history::prune(cron_job, jobs, now, &mut plan);
    plan.writes.extend(run);
    plan
}

fn parse(cron_job: &CronJob, plan: &mut Plan) -> Option<(Schedule, TimeZone)> {
    let (text, name) = (&cron_job.spec.schedule, cron_job.spec.time_zone.as_deref().unwrap_or("UTC"));
    match (Schedule::parse(text), time_zone(name)) {
        (Ok(schedule), Ok(zone)) => return Some((schedule, zone)),
        (_, Err(error)) => plan.warning("UnknownTimeZone", format!("invalid timeZone: {name:?}: {error}")),
        (Err(error), _) => plan.warning("UnparseableSchedule", format!("unparseable schedule: {text:?} : {error}")),
    }
    None
}

fn never_fires(schedule: &str) -> String {
    format!("schedule {schedule:?} never fires, because no date matches it; correct spec.schedule")
}

/// Returns whether the starting deadline and the concurrency policy permit the run for `time`.
fn may_start(cron_job: &CronJob, jobs: &[Job], time: Timestamp, now: Timestamp, plan: &mut Plan) -> bool {
    let spec = &cron_job.spec;
    if spec.starting_deadline_seconds.is_some_and(|seconds| now.as_second() - time.as_second() > seconds) {
        plan.warning("MissSchedule", format!("Missed scheduled time to start a job: {time}"));
        return false;
    }
    if spec.concurrency_policy.as_deref() == Some("Forbid") && active(jobs).next().is_some() {
        let message = "Not starting job because prior execution is running and concurrency policy is Forbid";
        plan.normal("JobAlreadyActive", message.into());
        return false;
    }
    true
}

fn warn_of_missed_runs(
    cron_job: &CronJob,
    schedule: &Schedule,
    zone: &TimeZone,
    start: Timestamp,
    now: Timestamp,
    plan: &mut Plan,
) {
    let deadline = cron_job.spec.starting_deadline_seconds;
    let start = deadline.map_or(start, |seconds| start.max(plus(now, seconds.saturating_neg())));
    let times = std::iter::successors(schedule.next(start, zone), |time| schedule.next(*time, zone));
    if times.take_while(|time| *time <= now).nth(MANY_MISSED).is_some() {
        let message = "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
        plan.warning("TooManyMissedTimes", message.into());
    }
}

fn job_name(cron_job: &CronJob, time: Timestamp) -> String {
    format!("{}-{}", cron_job.metadata.name.as_deref().unwrap_or_default(), time.as_second() / 60)
}

fn create(cron_job: &CronJob, name: String, time: Timestamp, zone: &TimeZone) -> Write {
    let (template, offset) = (&cron_job.spec.job_template, zone.to_offset(time));
    let source = template.metadata.as_ref();
    let mut annotations = source.and_then(|source| source.annotations.clone()).unwrap_or_default();
    let scheduled = if offset.is_zero() { time.to_string() } else { time.display_with_offset(offset).to_string() };
    annotations.insert(SCHEDULED_TIMESTAMP.into(), scheduled);
    let mut metadata = json!({
        "name": name, "namespace": cron_job.metadata.namespace, "annotations": annotations,
        "ownerReferences": [controller_reference(Kind::of::<CronJob>(), &cron_job.metadata)],
    });
    if let Some(labels) = source.and_then(|source| source.labels.as_ref()) {
        metadata["labels"] = json!(labels);
    }
    let object = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": template.spec});
    Write::Create { kind: Kind::of::<Job>(), object }
}

/// Returns the time for which a Job was scheduled, or `None` if a user created it, as with `kubectl create job --from`.
fn scheduled_time(job: &Job) -> Option<Timestamp> {
    job.metadata.annotations.as_ref()?.get(SCHEDULED_TIMESTAMP)?.parse().ok()
}

/// Returns the Jobs to which the concurrency policy applies.
fn active(jobs: &[Job]) -> impl Iterator<Item = &Job> {
    jobs.iter().filter(|job| terminal_condition(job).is_none() && scheduled_time(job).is_some())
}

fn is_deleted(job: &Job) -> bool {
    job.metadata.deletion_timestamp.is_some()
}

fn delete(job: &Job) -> Write {
    Write::Delete { target: Target::new(Kind::of::<Job>(), &job.metadata), propagation: Propagation::Background }
}

fn target(cron_job: &CronJob) -> Target {
    Target::new(Kind::of::<CronJob>(), &cron_job.metadata)
}
