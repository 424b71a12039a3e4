//! The decision that a Job has succeeded or failed.

use super::accounting::Tally;
use super::policies::{self, Action};
use super::{Input, count, true_condition};

const POD_FAILURE_POLICY: &str = "PodFailurePolicy";
const BACKOFF_LIMIT: &str = "BackoffLimitExceeded";
const DEADLINE: &str = "DeadlineExceeded";
const MAX_FAILED_INDEXES: &str = "MaxFailedIndexesExceeded";
const FAILED_INDEXES: &str = "FailedIndexes";

/// The outcome of a Job, with the reason and the message of its conditions.
pub(super) struct Verdict {
    pub(super) is_success: bool,
    pub(super) reason: String,
    pub(super) message: String,
}

impl Verdict {
    /// Returns the outcome if it is known. An outcome that is stored as an interim condition is never revised.
    pub(super) fn reach(input: Input<'_>, tally: &Tally<'_>) -> Option<Self> {
        for (kind, is_success) in [("SuccessCriteriaMet", true), ("FailureTarget", false)] {
            if let Some(stored) = true_condition(input.job, kind) {
                let (reason, message) = (stored.reason.clone(), stored.message.clone());
                let (reason, message) = (reason.unwrap_or_default(), message.unwrap_or_default());
                return Some(Self { is_success, reason, message });
            }
        }
        let verdict = |is_success, (reason, message): (&str, _)| Self { is_success, reason: reason.into(), message };
        let failed = failure(input, tally).map(|cause| verdict(false, cause));
        failed.or_else(|| success(input, tally).map(|cause| verdict(true, cause)))
    }

    /// Returns the reason of the event that reports a failure.
    pub(super) fn event_reason(&self) -> &'static str {
        let known = [POD_FAILURE_POLICY, BACKOFF_LIMIT, DEADLINE, MAX_FAILED_INDEXES, FAILED_INDEXES];
        known.into_iter().find(|reason| *reason == self.reason).unwrap_or("Failed")
    }
}

fn failure(input: Input<'_>, tally: &Tally<'_>) -> Option<(&'static str, String)> {
    for pod in input.pods.iter().filter(|pod| tally.is_new(pod) && input.has_failed(pod)) {
        if let Action::FailJob(message) = policies::failure_action(input, pod) {
            return Some((POD_FAILURE_POLICY, message));
        }
    }
    let default_limit = if input.spec.backoff_limit_per_index.is_some() { i32::MAX } else { 6 };
    let limit = count(input.spec.backoff_limit.unwrap_or(default_limit));
    let failed_indexes = tally.failed_indexes.len();
    let (reason, message) = if tally.failed > limit || restarts(input) >= limit.max(1) {
        (BACKOFF_LIMIT, "Job has reached the specified backoff limit")
    } else if input.deadline().is_some_and(|deadline| input.context.now >= deadline) {
        (DEADLINE, "Job was active longer than specified deadline")
    } else if input.spec.max_failed_indexes.is_some_and(|max| failed_indexes > count(max)) {
        (MAX_FAILED_INDEXES, "Job has exceeded the specified maximal number of failed indexes")
    } else if failed_indexes > 0 && Some(failed_indexes + tally.succeeded) >= input.completions() {
        (FAILED_INDEXES, "Job has failed indexes")
    } else {
        return None;
    };
    Some((reason, message.into()))
}

/// Returns the number of container restarts that count towards `backoffLimit`.
fn restarts(input: Input<'_>) -> usize {
    if input.spec.template.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref()) != Some("OnFailure") {
        return 0;
    }
    input.pods.iter().filter(|pod| !pod.is_finished()).map(|pod| count(pod.restarts)).fold(0, usize::saturating_add)
}

fn success(input: Input<'_>, tally: &Tally<'_>) -> Option<(&'static str, String)> {
    if let Some(position) = policies::satisfied_success_rule(input, &tally.succeeded_indexes) {
        return Some(("SuccessPolicy", format!("Matched rules at index {position}")));
    }
    let is_complete = tally.succeeded >= input.completions().unwrap_or(1) && input.active().next().is_none();
    is_complete.then(|| ("CompletionsReached", "Reached expected number of succeeded pods".into()))
}
