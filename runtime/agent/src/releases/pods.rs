//! The findings about the pods of a bundle.

use std::time::Duration;

use husk_api::internal::trial::{self, CONDITION, REVERTED};
use husk_apiserver::internal::Object;
use husk_core::reasons;
use husk_images::internal::ReleaseState;

use super::verdict::Finding;
use crate::trials::{Activity, Observation};

/// Time for which a pod without a trial must be ready without a restart.
const SETTLE_TIME: Duration = Duration::from_secs(10);
/// Time after which a state that only a person can end makes a release stuck.
pub(super) const CONFIRMATION_TIME: Duration = Duration::from_secs(5);
/// Time for which an image, a volume, a port or a resource may be unavailable. A trial reverts before it ends.
pub(super) const BLOCKED_TIME: Duration = Duration::from_secs(30);
/// Time for which a running pod may be unready after its startup probes, as in a trial.
const UNREADY_TIME: Duration = Duration::from_secs(120);
/// Time for any other step, such as a compilation. It is the default of `progressDeadlineSeconds`.
pub(super) const STEP_TIME: Duration = Duration::from_secs(600);
/// Time for which a container of a release with a verdict must be down. Only the back-off of a crash loop is that long.
const DOWN_TIME: Duration = Duration::from_secs(15);
/// Number of restarts of a container that a new release may have, as in a trial.
const MAX_RESTARTS: u64 = 2;

/// The findings about one object of a release.
pub(super) struct Subject<'a> {
    /// The object, as its manifest names it.
    pub(super) object: String,
    /// The latest verdict on the release.
    pub(super) verdict: ReleaseState,
    pub(super) of_kubelet: &'a [husk_node::internal::Finding],
    pub(super) findings: &'a mut Vec<Finding>,
}

impl Subject<'_> {
    /// Adds a finding that its message identifies.
    pub(super) fn add(&mut self, state: ReleaseState, after: Duration, message: impl Into<String>) {
        let message = message.into();
        self.findings.push(Finding {
            object: self.object.clone(),
            pod: None,
            key: message.clone(),
            state,
            after,
            message,
        });
    }

    /// Adds a step that ends by itself.
    pub(super) fn wait_for(&mut self, message: impl Into<String>) {
        self.add(ReleaseState::Stuck, STEP_TIME, message);
    }

    /// Adds a finding that a pod and a tag identify.
    pub(super) fn add_for_pod(&mut self, pod: &Object, tag: &str, state: ReleaseState, after: Duration, message: &str) {
        let key = format!("{} {tag}", pod.uid());
        let pod = Some(format!("{}/{}", pod.namespace(), pod.name()));
        self.findings.push(Finding { object: self.object.clone(), pod, key, state, after, message: message.into() });
    }

    /// Adds a pod that runs in place of the release's version. Returns false if the pod is not marked as reverted.
    pub(super) fn add_reverted(&mut self, pod: &Object) -> bool {
        let Some(condition) = pod.pod_status().condition(CONDITION).filter(|it| it.reason() == REVERTED) else {
            return false;
        };

        // The verdict should find the earlier version serving. An old pod may still report its last successor.
        let (tag, after) = match (trial::is_restored(pod.meta()), trial::is_ready(pod.pod_status())) {
            (true, true) => ("restored", Duration::ZERO),
            (true, false) => ("restoring", BLOCKED_TIME),
            (false, _) => ("kept", CONFIRMATION_TIME),
        };
        self.add_for_pod(pod, tag, ReleaseState::Reverted, after, condition.message());
        true
    }

    /// Adds a pod of the release's version. `min_ready` is its workload's `minReadySeconds`.
    pub(super) fn add_pod(&mut self, pod: &Object, min_ready: Duration) {
        let seen = Observation::from_pod(pod, self.of_kubelet);
        let has_trial = trial::policy(pod.meta()).is_some() && trial::workload(pod.meta(), pod.pod_spec()).is_some();
        let condition = pod.pod_status().condition(CONDITION).unwrap_or_default();
        let is_scheduled = pod.pod_status().condition(reasons::POD_SCHEDULED).is_none_or(|it| it.status() == "True");

        let (tag, state, after, message) = match (pod.phase(), seen.activity) {
            ("Succeeded", _) => return,
            ("Failed", _) => ("failed".into(), ReleaseState::Stuck, CONFIRMATION_TIME, &*seen.cause),
            // A trial has its own deadlines, but does not start while the pod waits for its predecessor.
            _ if has_trial && is_scheduled && condition.status() != "True" => match condition.reason() {
                "Failed" => ("trial failed".into(), ReleaseState::Stuck, Duration::ZERO, condition.message()),
                _ => ("on trial".into(), ReleaseState::Progressing, Duration::ZERO, "it is on trial"),
            },
            (_, Activity::Ready) => {
                let after = if has_trial { Duration::ZERO } else { SETTLE_TIME.max(min_ready) };
                (format!("ready {}", seen.restarts), ReleaseState::Committed, after, "it has to stay ready")
            }
            (_, Activity::Starting) => ("starting".into(), ReleaseState::Stuck, STEP_TIME, "it is starting"),
            (_, Activity::Unready) => {
                let after = UNREADY_TIME + Duration::from_millis(seen.startup_ms);
                ("unready".into(), ReleaseState::Stuck, after, &*seen.cause)
            }
            (_, Activity::Exited) => {
                let has_failed = self.verdict == ReleaseState::Progressing && seen.max_restarts >= MAX_RESTARTS;
                (
                    "exited".into(),
                    ReleaseState::Stuck,
                    if has_failed { Duration::ZERO } else { DOWN_TIME },
                    &*seen.cause,
                )
            }
            (_, Activity::PullFailed | Activity::Blocked | Activity::Failed) => {
                ("blocked".into(), ReleaseState::Stuck, BLOCKED_TIME, &*seen.cause)
            }
        };
        self.add_for_pod(pod, &tag, state, after, message);
    }

    /// Adds a pod of a Job, whose exits the Job judges.
    pub(super) fn add_job_pod(&mut self, pod: &Object) {
        let seen = Observation::from_pod(pod, self.of_kubelet);
        if matches!(seen.activity, Activity::PullFailed | Activity::Blocked) {
            self.add_for_pod(pod, "blocked", ReleaseState::Stuck, BLOCKED_TIME, &seen.cause);
        }
    }
}
