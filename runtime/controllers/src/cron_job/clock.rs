//! Recovery of a CronJob from a clock that was set back.
//!
//! After a small correction, the CronJob waits until the clock has passed its last run again. After a large one,
//! either the old or the new time can be the wrong one. The schedule then continues from the new time, and an
//! annotation keeps the old one, so that its runs are not repeated if the clock returns there.

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::CronJob;
use serde_json::json;

use crate::timing::plus;
use crate::{Plan, Write};

/// Annotation with the most recent resets, as `FROM/TO,FROM/TO`.
const ANNOTATION: &str = "husk.dev/clock-resets";
/// Maximum number of resets in the annotation.
const MAX_RESETS: usize = 4;
/// Maximum number of seconds for which a CronJob waits for the clock to catch up.
const MAX_WAIT: i64 = 24 * 60 * 60;

/// Returns whether a time is too far in the future to wait for it.
pub(super) fn is_far_ahead(time: Timestamp, now: Timestamp) -> bool {
    time > plus(now, MAX_WAIT)
}

/// The recorded resets, oldest first. Each has the last scheduled time before it and the clock's time after it.
pub(super) struct Resets(Vec<(Timestamp, Timestamp)>);

impl Resets {
    pub(super) fn new(cron_job: &CronJob) -> Self {
        let text = cron_job.metadata.annotations.as_ref().and_then(|annotations| annotations.get(ANNOTATION));
        let reset = |item: &str| item.split_once('/').and_then(|(from, to)| from.parse().ok().zip(to.parse().ok()));
        Self(text.into_iter().flat_map(|text| text.split(',')).filter_map(reset).collect())
    }

    /// Returns the time after which runs are outstanding, and records a new reset if there is one.
    pub(super) fn period_start(&self, cron_job: &CronJob, now: Timestamp, plan: &mut Plan) -> Timestamp {
        let scheduled = cron_job.status.as_ref().and_then(|status| status.last_schedule_time.as_ref());
        let last = scheduled.or(cron_job.metadata.creation_timestamp.as_ref()).map_or(now, |time| time.0);
        if !is_far_ahead(last, now) {
            return last;
        }
        if let Some((_, to)) = self.0.iter().find(|(from, to)| *from == last && !is_far_ahead(*to, now)) {
            return *to;
        }
        let now = Timestamp::from_second(now.as_second()).unwrap_or(now);
        let resets = self.0.iter().copied().filter(|(from, _)| *from != last).chain([(last, now)]);
        let resets: Vec<String> = resets.map(|(from, to)| format!("{from}/{to}")).collect();
        let text = resets[resets.len().saturating_sub(MAX_RESETS)..].join(",");
        let patch = json!({"metadata": {"annotations": {ANNOTATION: text}}});
        plan.writes.push(Write::Patch { target: super::target(cron_job), patch });
        let message = format!(
            "The clock was set back from {last} or later to {now}. The schedule continues from the new time; \
             if that is wrong, set the node's clock"
        );
        plan.warning("ClockSetBack", message);
        now
    }

    /// Returns whether the schedule had passed `time` shortly before a reset.
    pub(super) fn has_run(&self, time: Timestamp) -> bool {
        self.0.iter().any(|(from, _)| time <= *from && !is_far_ahead(*from, time))
    }
}
