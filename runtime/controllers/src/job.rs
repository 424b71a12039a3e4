//! The Job controller, including the removal of finished Jobs after `ttlSecondsAfterFinished`.

mod accounting;
mod indexes;
mod new_pod;
mod policies;
mod scaling;
mod verdict;

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobCondition, JobSpec};
use serde_json::{Value, json};

use self::accounting::{Tally, release};
pub(crate) use self::scaling::delay as failure_delay;
use self::verdict::Verdict;
use crate::status_draft::{REPLICA_FAILURE, StatusDraft};
use crate::timing::{plus, stamp};
use crate::{Context, Kind, Plan, PodInfo, Propagation, Target, Write, unscheduled};

/// The finalizer that keeps a pod until its Job has counted it.
pub const TRACKING_FINALIZER: &str = "batch.kubernetes.io/job-tracking";

/// The value of `spec.managedBy` that selects this controller.
const CONTROLLER_NAME: &str = "kubernetes.io/job-controller";

/// Maximum number of seconds beyond its time to live for which a Job waits until its CronJob has recorded it.
const MAX_EXPIRY_DELAY: i64 = 600;

/// The reasons to wait that cannot be derived from a Job and its pods.
#[derive(Clone, Copy, Default)]
pub(crate) struct Holds {
    /// The end of the back-off after the failures that the manager has observed, if it is in the future.
    pub(crate) backoff_end: Option<Timestamp>,
    /// Whether the controlling CronJob has yet to record the Job's result.
    pub(crate) is_awaited: bool,
}

/// The input of one reconciliation.
#[derive(Clone, Copy)]
struct Input<'a> {
    context: Context<'a>,
    job: &'a Job,
    spec: &'a JobSpec,
    pods: &'a [&'a PodInfo],
    holds: Holds,
}

/// Reconciles a Job.
pub fn reconcile(context: Context<'_>, job: &Job, pods: &[&PodInfo]) -> Plan {
    reconcile_with(context, job, pods, Holds::default())
}

/// Reconciles a Job for which the manager may have reasons to wait.
pub(crate) fn reconcile_with(context: Context<'_>, job: &Job, pods: &[&PodInfo], holds: Holds) -> Plan {
    let mut plan = Plan::default();
    let Some(spec) = &job.spec else { return plan };
    let input = Input { context, job, spec, pods, holds };
    let is_managed = is_managed(spec.managed_by.as_deref());
    let (finish, is_deleted) = (terminal_condition(job), job.metadata.deletion_timestamp.is_some());
    if is_managed && (is_deleted || finish.is_some()) {
        plan.writes.extend(pods.iter().filter_map(|pod| release(pod)));
    } else if is_managed {
        run(input, &mut plan);
    }
    if let Some(finished_at) = finish.and_then(|condition| condition.last_transition_time.as_ref())
        && !is_deleted
    {
        expire(input, finished_at.0, &mut plan);
    }
    plan
}

/// Returns whether a value of `spec.managedBy` selects this controller.
pub(crate) fn is_managed(managed_by: Option<&str>) -> bool {
    managed_by.is_none_or(|name| name == CONTROLLER_NAME)
}

/// Returns the condition `Complete` or `Failed` of a finished Job.
pub(crate) fn terminal_condition(job: &Job) -> Option<&JobCondition> {
    true_condition(job, "Complete").or_else(|| true_condition(job, "Failed"))
}

fn true_condition<'a>(job: &'a Job, kind: &str) -> Option<&'a JobCondition> {
    let conditions = job.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|condition| condition.type_ == kind && condition.status == "True")
}

/// Deletes a finished Job when its time to live has passed.
fn expire(input: Input<'_>, finished_at: Timestamp, plan: &mut Plan) {
    let Some(seconds) = input.spec.ttl_seconds_after_finished else { return };
    let end = plus(finished_at, i64::from(seconds) + if input.holds.is_awaited { MAX_EXPIRY_DELAY } else { 0 });
    if input.context.now < end {
        plan.wake(end);
    } else {
        // The pods are finished, so foreground deletion would only add writes.
        plan.writes.push(Write::Delete { target: input.target(), propagation: Propagation::Background });
    }
}

/// Reconciles a Job that is not finished.
fn run(input: Input<'_>, plan: &mut Plan) {
    let mut status = StatusDraft::new(input.target(), json!(input.job.status), input.context.now);
    let tally = Tally::new(input);
    match Verdict::reach(input, &tally) {
        Some(verdict) => finish(input, &tally, &verdict, status, plan),
        None => {
            let change = scaling::scale(input, &tally, plan);
            report_suspension(input, &mut status, plan);
            report_missing_pods(input, change.is_limited, &mut status, plan);
            report_pods(input, change.created, &change.deleted, &mut status);
            let releases = tally.record(None, false, &mut status);
            status.write(plan);
            plan.writes.extend(releases);
            if let Some(deadline) = input.deadline() {
                plan.wake(deadline);
            }
        }
    }
}

/// Stops the remaining pods, and adds the terminal condition when none is left.
fn finish(input: Input<'_>, tally: &Tally<'_>, verdict: &Verdict, mut status: StatusDraft, plan: &mut Plan) {
    let active: Vec<&PodInfo> = input.active().collect();
    let is_final = active.is_empty() && input.terminating().next().is_none();
    let (interim, terminal) =
        if verdict.is_success { ("SuccessCriteriaMet", "Complete") } else { ("FailureTarget", "Failed") };
    status.remove_condition(REPLICA_FAILURE, "FailedCreate");
    status.set("startTime", stamp(input.start_time()));
    status.set_condition(interim, true, &verdict.reason, &verdict.message);
    if is_final {
        status.set_condition(terminal, true, &verdict.reason, &verdict.message);
        if verdict.is_success {
            status.set("completionTime", stamp(input.context.now.max(input.start_time())));
            plan.normal("Completed", "Job completed".into());
        } else {
            plan.warning(verdict.event_reason(), verdict.message.clone());
        }
    }
    report_pods(input, 0, &active, &mut status);
    let releases = tally.record(Some(verdict), is_final, &mut status);
    // The verdict is stored first, because the deletions can remove its cause.
    status.write(plan);
    plan.writes.extend(releases);
    plan.writes.extend(active.iter().map(|pod| pod.delete()));
}

/// Reports the reason why pods cannot be created. `kubectl describe job` shows events but no conditions.
fn report_missing_pods(input: Input<'_>, is_limited: bool, status: &mut StatusDraft, plan: &mut Plan) {
    if !is_limited || input.context.create_error.is_some() {
        return status.report_create_error(input.context);
    }
    let message = unscheduled::message("parallelism");
    if status.set_condition(REPLICA_FAILURE, true, "FailedCreate", &message) {
        plan.warning("FailedCreate", message);
    }
}

fn report_suspension(input: Input<'_>, status: &mut StatusDraft, plan: &mut Plan) {
    if input.is_suspended() {
        // Without a start time, `activeDeadlineSeconds` starts again when the Job is resumed.
        status.set("startTime", Value::Null);
        if status.set_condition("Suspended", true, "JobSuspended", "Job suspended") {
            plan.normal("Suspended", "Job suspended".into());
        }
        return;
    }
    status.set("startTime", stamp(input.start_time()));
    if true_condition(input.job, "Suspended").is_some() {
        status.set_condition("Suspended", false, "JobResumed", "Job resumed");
        plan.normal("Resumed", "Job resumed".into());
    }
}

/// Sets the numbers of unfinished pods to their values after the plan's creations and deletions.
fn report_pods(input: Input<'_>, created: usize, deleted: &[&PodInfo], status: &mut StatusDraft) {
    let ready = input.active().filter(|pod| pod.is_ready()).count();
    status.set_count("active", input.active().count() + created - deleted.len());
    status.set("ready", (ready - deleted.iter().filter(|pod| pod.is_ready()).count()).into());
    status.set("terminating", (input.terminating().count() + deleted.len()).into());
}

impl<'a> Input<'a> {
    fn target(self) -> Target {
        Target::new(Kind::of::<Job>(), &self.job.metadata)
    }

    fn is_suspended(self) -> bool {
        self.spec.suspend == Some(true)
    }

    fn is_indexed(self) -> bool {
        self.spec.completion_mode.as_deref() == Some("Indexed")
    }

    fn completions(self) -> Option<usize> {
        self.spec.completions.map(count)
    }

    /// Returns whether a deleted pod is replaced only after it has stopped.
    fn waits_for_termination(self) -> bool {
        self.spec.pod_replacement_policy.as_deref() == Some("Failed") || self.spec.pod_failure_policy.is_some()
    }

    fn start_time(self) -> Timestamp {
        let stored = self.job.status.as_ref().and_then(|status| status.start_time.as_ref());
        stored.map_or(self.context.now, |time| time.0)
    }

    fn deadline(self) -> Option<Timestamp> {
        let seconds = self.spec.active_deadline_seconds.filter(|_| !self.is_suspended())?;
        Some(plus(self.start_time(), seconds))
    }

    fn active(self) -> impl Iterator<Item = &'a PodInfo> {
        self.pods.iter().copied().filter(|pod| pod.is_active())
    }

    fn terminating(self) -> impl Iterator<Item = &'a PodInfo> {
        self.pods.iter().copied().filter(|pod| pod.is_terminating() && !is_abandoned(pod))
    }

    fn has_failed(self, pod: &PodInfo) -> bool {
        pod.phase == "Failed" || (pod.is_terminating() && (!self.waits_for_termination() || is_abandoned(pod)))
    }

    /// Returns the completion index of a pod of an Indexed Job, if it is in range.
    fn index_of(self, pod: &PodInfo) -> Option<usize> {
        let index = annotated_number(pod, new_pod::COMPLETION_INDEX)?;
        (self.is_indexed() && index < self.completions()?).then_some(index)
    }
}

/// Returns whether a pod was deleted before it started, with no grace period. Such a pod, for example one with
/// scheduling gates, may never get a terminal phase.
fn is_abandoned(pod: &PodInfo) -> bool {
    pod.phase == "Pending" && pod.metadata.deletion_grace_period_seconds == Some(0)
}

fn annotated_number(pod: &PodInfo, key: &str) -> Option<usize> {
    pod.metadata.annotations.as_ref()?.get(key)?.parse::<i32>().ok()?.try_into().ok()
}

fn count(number: i32) -> usize {
    number.try_into().unwrap_or(0)
}
