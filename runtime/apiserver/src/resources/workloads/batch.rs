//! Definitions of the resources in the group `batch`.

use husk_api::view;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use serde_json::Value;

use super::columns::{self, AGE, CONTAINERS, IMAGES, NAME, SELECTOR};
use super::strategy::{self, workload};
use super::{STATUS, job_labels};
use crate::resource::{Column, Resource, Strategy};
use crate::resources::typed::{self, or, since};

/// Jobs.
pub static JOBS: Resource = Resource {
    categories: &["all"],
    subresources: &[STATUS],
    strategy: Strategy {
        prepare_create: |job| {
            strategy::prepare_create(job);
            job_labels::add_uid(job);
        },
        prepare_update: strategy::keep_status_and_inherit_labels,
        settle: job_labels::add_name,
        ..workload::<Job>()
    },
    columns: &[
        NAME,
        Column::text("Status", "Summary of the Job's conditions"),
        Column::text("Completions", "Number of succeeded pods, and the required number"),
        Column::text("Duration", "Time from the start of the Job to its completion, or until now"),
        AGE,
        CONTAINERS,
        IMAGES,
        SELECTOR,
    ],
    row: job_row,
    selectable: &["status.successful"],
    ..typed::resource::<Job>("job")
};

/// CronJobs.
pub static CRON_JOBS: Resource = Resource {
    short_names: &["cj"],
    categories: &["all"],
    subresources: &[STATUS],
    strategy: workload::<CronJob>(),
    columns: &[
        NAME,
        Column::text("Schedule", "Schedule in cron format"),
        Column::text("Timezone", "Time zone of the schedule"),
        Column::text("Suspend", "Whether new runs are suspended"),
        Column::number("Active", "Number of running Jobs"),
        Column::text("Last Schedule", "Time since a Job was last scheduled"),
        AGE,
        CONTAINERS,
        IMAGES,
        SELECTOR,
    ],
    row: cron_job_row,
    ..typed::resource::<CronJob>("cronjob")
};

fn job_row(job: &Value, now: Timestamp) -> Vec<Value> {
    let spec = view::Job::new(job).spec();
    let status = view::Job::new(job).status();
    let succeeded = status.succeeded().unwrap_or(0);
    let completions = match (spec.completions(), spec.parallelism().unwrap_or(0)) {
        (Some(completions), _) => format!("{succeeded}/{completions}"),
        (None, parallelism @ 2..) => format!("{succeeded}/1 of {parallelism}"),
        (None, _) => format!("{succeeded}/1"),
    };
    let time = |text: Option<&str>| text?.parse::<Timestamp>().ok();
    let end = time(status.completion_time()).unwrap_or(now);
    let duration = time(status.start_time()).map(|start| husk_api::age(start, end)).unwrap_or_default();
    columns::row(job, &[job_status(job).into(), completions.into(), duration.into()], now)
}

fn job_status(job: &Value) -> &'static str {
    let job = view::Job::new(job);
    let holds = |name: &&str| job.status().conditions().any(|it| it.type_() == *name && it.status() == "True");
    let terminating = job.meta().is_terminating().then_some("Terminating");
    let ended = ["Complete", "Failed"].into_iter().find(holds);
    let stopping = || ["Suspended", "FailureTarget", "SuccessCriteriaMet"].into_iter().find(holds);
    ended.or(terminating).or_else(stopping).unwrap_or("Running")
}

fn cron_job_row(object: &Value, now: Timestamp) -> Vec<Value> {
    let cron = view::CronJob::new(object);
    let cells = [
        cron.spec().schedule().into(),
        or(cron.spec().time_zone(), "<none>").into(),
        if cron.spec().suspend() == Some(true) { "True" } else { "False" }.into(),
        cron.status().active().len().into(),
        cron.status().last_schedule_time().map_or("<none>".into(), |time| since(Some(time), now).into()),
    ];
    columns::row(object, &cells, now)
}
