//! The findings about the Jobs and CronJobs of a release.

use std::time::Duration;

use husk_api::bundle::IMAGES_ANNOTATION;
use husk_api::schedule::{Schedule, time_zone};
use husk_api::view;
use husk_apiserver::Object;
use husk_release::{Exits, Finding, State, Task};
use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::item::Item;
use super::pods::Subject;
use super::survey::Survey;
use super::workloads::conditions;

/// Time within which the first run of a CronJob must be due for a commit to wait for it.
const FIRST_RUN_TIME: Duration = Duration::from_secs(60);
/// Time for which a release waits for a Job without an `activeDeadlineSeconds`.
const JOB_TIME: Duration = Duration::from_hours(1);

fn condition<'a>(job: &'a Object, kind: &str) -> Option<view::DeploymentCondition<'a>> {
    conditions(job).find(|it| it.type_() == kind && it.status() == "True")
}

impl Subject<'_> {
    pub(super) fn add_job(&mut self, item: &Item, job: &Object, is_changed: bool, survey: &Survey) {
        if let Some(failure) = condition(job, "Failed") {
            let message = format!("it has failed: {}", failure.message());
            return self.add(Task::Complete, State::failed_after(Duration::ZERO), message);
        } else if condition(job, "Complete").is_some() {
            return self.work.completed.push(item.id.clone());
        } else if !is_changed || job.spec().get("suspend").as_bool() == Some(true) {
            return;
        }

        if !survey.pods_of(job).iter().any(|pod| self.add_blocked_pod(pod)) {
            let deadline = job.spec().get("activeDeadlineSeconds").as_i64();
            let time = deadline.map_or(JOB_TIME, |seconds| Duration::from_secs(seconds.unsigned_abs()));
            self.add(Task::Complete, State::Preparing(time), "it has not completed yet");
        }
    }

    fn add_first_run(&mut self, cron_job: &Object) {
        let spec = cron_job.spec();
        let zone = spec.get("timeZone").as_str().and_then(|name| time_zone(name).ok()).unwrap_or(TimeZone::UTC);
        let schedule = Schedule::parse(spec.get("schedule").as_str().unwrap_or_default());

        let now = Timestamp::now();
        let next = schedule.ok().and_then(|schedule| schedule.next(now, &zone));
        if next.is_some_and(|next| next <= now + FIRST_RUN_TIME) && spec.get("suspend").as_bool() != Some(true) {
            self.add(Task::Schedule, State::Undecided, "its first run is due");
        }
    }

    /// Adds the latest run of the present template, if there has been one.
    pub(super) fn add_cron_job(&mut self, cron_job: &Object, survey: &Survey) {
        let content = |spec: view::Json<'_>| {
            let template = spec.get("template").view::<view::PodTemplateSpec>();
            (template.meta().annotations().get(IMAGES_ANNOTATION).map(str::to_owned), template.spec().to_value())
        };
        let wanted = content(cron_job.spec().get("jobTemplate").get("spec"));

        let runs = survey.dependents_of(cron_job).iter().filter(|job| content(job.spec()) == wanted);
        let Some(job) = runs.max_by_key(|job| job.meta().creation_timestamp()) else {
            return self.add_first_run(cron_job);
        };

        let containers = survey.pods_of(job).iter().flat_map(|pod| pod.pod_status().container_statuses());
        let restarts: i64 = containers.filter_map(|container| container.restart_count()).sum();
        let count = (job.status().get("failed").as_i64().unwrap_or(0) + restarts).unsigned_abs();

        let state = match condition(job, "Failed") {
            Some(_) => State::failed_after(Duration::ZERO),
            None if condition(job, "Complete").is_some() => State::Fulfilled,
            None if count > 0 => State::FAILING,
            None => State::Undecided,
        };
        let exits = (state == State::FAILING).then(|| Exits { instance: job.uid().into(), count });
        let finding = Finding::new(self.name, Task::Schedule, state, format!("its run {} fails", job.name()));
        self.work.findings.push(Finding { exits, ..finding });
    }
}
