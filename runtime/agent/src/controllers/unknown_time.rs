//! Delays the work that a wrong clock would spoil while a board waits for its time.

use husk_api::view;
use husk_controllers::{Plan, Target};
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

/// Interval at which a delayed object is reconciled again.
const RETRY_INTERVAL: SignedDuration = SignedDuration::from_secs(10);

/// Returns whether the target, which is among `loaded`, depends on the time.
///
/// A CronJob would run at the wrong time, and a Job would exceed its deadline as soon as the clock is corrected.
pub(super) fn needs_time(target: &Target, loaded: &[&Value]) -> bool {
    let is_live_target = |meta: view::ObjectMeta<'_>| meta.uid() == target.uid && !meta.is_terminating();
    let live = || loaded.iter().copied().find(|object| is_live_target(view::meta(object)));
    match target.kind.name {
        "CronJob" => live().map(view::CronJob::new).is_some_and(|cron_job| cron_job.spec().suspend() != Some(true)),
        "Job" => live().map(view::Job::new).is_some_and(|job| {
            job.spec().suspend() != Some(true)
                && job.spec().active_deadline_seconds().is_some()
                && job.status().start_time().is_none()
        }),
        _ => false,
    }
}

/// Returns the plan of an object that waits.
pub(super) fn waiting_plan(now: Timestamp) -> Plan {
    let mut plan = Plan::default();
    plan.wake(now.checked_add(RETRY_INTERVAL).unwrap_or(now));
    let message = "The node's time is unknown. Nothing starts until it is known or time.waitSeconds of board.yaml has \
                   passed; provide a time server, or run `husk time set`";
    plan.warning("WaitingForTime", message.into());
    plan
}

#[cfg(test)]
mod tests {
    use husk_controllers::Kind;
    use serde_json::json;

    use super::*;

    fn needs(name: &'static str, mut object: Value) -> bool {
        object["metadata"]["uid"] = "1".into();
        needs_time(&Target::from_json(Kind { api_version: "batch/v1", name }, &object), &[&object])
    }

    #[test]
    fn only_schedules_and_new_deadlines_wait() {
        let (spec, time) = (json!({"activeDeadlineSeconds": 60}), "2026-01-01T00:00:00Z");
        assert!(needs("CronJob", json!({})));
        assert!(needs("Job", json!({"spec": spec})));
        assert!(!needs("CronJob", json!({"metadata": {"deletionTimestamp": time}})));
        assert!(!needs("Job", json!({"spec": spec, "status": {"startTime": time}})));
        assert!(!needs("CronJob", json!({"spec": {"suspend": true}})));
        assert!(!needs("Job", json!({})));
        assert!(!needs("Deployment", json!({})));
    }
}
