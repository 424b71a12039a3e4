//! Definitions of the resources in the group `batch`.

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use serde_json::Value;

use super::columns::{self, AGE, CONTAINERS, IMAGES, NAME, SELECTOR, count};
use super::strategy::{self, workload};
use super::{STATUS, job_labels};
use crate::resource::{Column, Resource, Strategy};
use crate::resources::network::items;
use crate::resources::typed::{self, age, text};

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
    let succeeded = count(job, "/status/succeeded");
    let completions = match (job["spec"]["completions"].as_i64(), count(job, "/spec/parallelism")) {
        (Some(completions), _) => format!("{succeeded}/{completions}"),
        (None, parallelism @ 2..) => format!("{succeeded}/1 of {parallelism}"),
        (None, _) => format!("{succeeded}/1"),
    };
    let time = |pointer| text(job, pointer, "").parse::<Timestamp>().ok();
    let end = time("/status/completionTime").unwrap_or(now);
    let duration = time("/status/startTime").map(|start| husk_api::age(start, end)).unwrap_or_default();
    columns::row(job, &[job_status(job).into(), completions.into(), duration.into()], now)
}

fn job_status(job: &Value) -> &'static str {
    let conditions = items(&job["status"]["conditions"]);
    let holds =
        |name: &&str| conditions.iter().any(|condition| condition["type"] == *name && condition["status"] == "True");
    let terminating = (!job["metadata"]["deletionTimestamp"].is_null()).then_some("Terminating");
    let ended = ["Complete", "Failed"].into_iter().find(holds);
    let stopping = || ["Suspended", "FailureTarget", "SuccessCriteriaMet"].into_iter().find(holds);
    ended.or(terminating).or_else(stopping).unwrap_or("Running")
}

fn cron_job_row(object: &Value, now: Timestamp) -> Vec<Value> {
    const LAST: &str = "/status/lastScheduleTime";
    let cells = [
        text(object, "/spec/schedule", "").into(),
        text(object, "/spec/timeZone", "<none>").into(),
        if object["spec"]["suspend"] == true { "True" } else { "False" }.into(),
        items(&object["status"]["active"]).len().into(),
        object.pointer(LAST).map_or("<none>".into(), |_| age(object, LAST, now).into()),
    ];
    columns::row(object, &cells, now)
}
