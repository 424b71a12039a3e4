//! Recovery of a CronJob from a clock that was set back.
//!
//! After a small correction, the CronJob waits until the clock has passed its last run again. After a large one,
//! either the old or the new time can be the wrong one. The schedule then continues from the new time, and an
//! annotation keeps the old one, so that its runs are not repeated if the clock jumps back there. If the
//! schedule instead gets there by normal steps, the old time was the wrong one, and no run is skipped.

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::CronJob;
use serde_json::json;

use crate::timing::{is_future, plus};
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

/// Returns the message for a CronJob that waits until the clock has passed its `last` run.
pub(super) fn waiting_message(last: Timestamp) -> String {
    format!(
        "Runs are skipped until {last}, the time of the last run, because the clock was set back; \
         to resume now, recreate the CronJob"
    )
}

/// Returns the message for a run for which [`Resets::has_run`] is true.
pub(super) fn skipped_message(time: Timestamp) -> String {
    format!(
        "The run for {time} is skipped because the schedule had passed that time before the clock was set back; \
         to start it anyway, use `kubectl create job --from`"
    )
}

/// The recorded resets of a CronJob.
pub(super) struct Resets {
    /// The resets, oldest first. Each has the last scheduled time before it and the clock's time after it.
    list: Vec<(Timestamp, Timestamp)>,
    /// The creation time, which stands in for the last scheduled time of a CronJob that has never run.
    created: Option<Timestamp>,
}

impl Resets {
    pub(super) fn new(cron_job: &CronJob) -> Self {
        let text = cron_job.metadata.annotations.as_ref().and_then(|annotations| annotations.get(ANNOTATION));
        let reset = |item: &str| item.split_once('/').and_then(|(from, to)| from.parse().ok().zip(to.parse().ok()));
        let list = text.into_iter().flat_map(|text| text.split(',')).filter_map(reset).collect();
        Self { list, created: cron_job.metadata.creation_timestamp.as_ref().map(|time| time.0) }
    }

    /// Returns the time after which runs are outstanding. It records a new reset if there is one, and drops those that
    /// the schedule has passed.
    pub(super) fn period_start(&self, cron_job: &CronJob, now: Timestamp, plan: &mut Plan) -> Timestamp {
        let scheduled = cron_job.status.as_ref().and_then(|status| status.last_schedule_time.as_ref());
        let last = scheduled.map(|time| time.0).or(self.created).unwrap_or(now);
        // A CronJob that has never run can repeat nothing, so it need not wait for the clock.
        let is_ahead = |time| if scheduled.is_some() { is_far_ahead(time, now) } else { is_future(time, now) };
        if let Some((_, to)) = self.list.iter().find(|(from, to)| *from == last && last > now && !is_ahead(*to)) {
            return *to;
        }
        if !is_ahead(last) {
            if self.list.iter().any(|(from, _)| *from < last) {
                store(cron_job, self.list.iter().copied().filter(|(from, _)| *from >= last), plan);
            }
            return last;
        }
        let now = Timestamp::from_second(now.as_second()).unwrap_or(now);
        store(cron_job, self.list.iter().copied().filter(|(from, _)| *from != last).chain([(last, now)]), plan);
        let message = format!(
            "The clock was set back from {last} or later to {now}. The schedule continues from the new time; \
             if that is wrong, set the node's clock"
        );
        plan.warning("ClockSetBack", message);
        now
    }

    /// Returns whether the clock has jumped from `start` to a `time` that the schedule had passed shortly before a
    /// reset. `next` is the first scheduled time after `start`.
    pub(super) fn has_run(&self, time: Timestamp, start: Timestamp, next: Option<Timestamp>) -> bool {
        // In a sparse schedule, a normal step and a jump are alike. Only the run that is known to have started counts.
        is_far_ahead(time, start) && self.covering(time).any(|from| time == from || next != Some(time))
    }

    /// Returns whether the Job for `time` is from before a reset, so that it must not advance the schedule from `start`.
    pub(super) fn is_superseded(&self, time: Timestamp, start: Timestamp, now: Timestamp) -> bool {
        (time > now || is_far_ahead(time, start)) && self.covering(time).next().is_some()
    }

    /// Returns the last runs before resets that are at most [`MAX_WAIT`] after `time`.
    fn covering(&self, time: Timestamp) -> impl Iterator<Item = Timestamp> {
        let runs = self.list.iter().map(|(from, _)| *from).filter(|from| Some(*from) != self.created);
        runs.filter(move |from| time <= *from && !is_far_ahead(*from, time))
    }
}

/// Writes the most recent of `resets` to the annotation, or removes it if there is none.
fn store(cron_job: &CronJob, resets: impl Iterator<Item = (Timestamp, Timestamp)>, plan: &mut Plan) {
    let resets: Vec<String> = resets.map(|(from, to)| format!("{from}/{to}")).collect();
    let text = (!resets.is_empty()).then(|| resets[resets.len().saturating_sub(MAX_RESETS)..].join(","));
    let patch = json!({"metadata": {"annotations": {ANNOTATION: text}}});
    plan.writes.push(Write::Patch { target: super::target(cron_job), patch });
}
