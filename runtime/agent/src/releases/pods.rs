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
/// Time after an import within which trials reconsider an earlier failure.
const RECONSIDERATION_TIME: Duration = Duration::from_secs(25);
/// Number of restarts of a container that a new release may have, as in a trial.
const MAX_RESTARTS: u64 = 2;

/// The findings about one object of a release.
pub(super) struct Subject<'a> {
    /// The object, as its manifest names it.
    pub(super) object: String,
    /// The latest verdict on the release.
    pub(super) verdict: ReleaseState,
    /// The object's own `progressDeadlineSeconds`, which replaces the times for a step and for becoming ready.
    pub(super) deadline: Option<Duration>,
    pub(super) of_kubelet: &'a [husk_node::internal::Finding],
    pub(super) findings: &'a mut Vec<Finding>,
}

/// The state of a pod, with the fields of a [`Finding`].
struct PodFinding<'a> {
    /// The identity of the state among those of the pod.
    tag: String,
    state: ReleaseState,
    after: Duration,
    after_import: Duration,
    message: &'a str,
}

impl<'a> PodFinding<'a> {
    fn new(tag: impl Into<String>, state: ReleaseState, after: Duration, message: &'a str) -> Self {
        Self { tag: tag.into(), state, after, after_import: after, message }
    }

    fn stuck(tag: impl Into<String>, after: Duration, message: &'a str) -> Self {
        Self::new(tag, ReleaseState::Stuck, after, message)
    }
}

impl Subject<'_> {
    /// Adds a finding that its message identifies.
    pub(super) fn add(&mut self, state: ReleaseState, after: Duration, message: impl Into<String>) {
        let message = message.into();
        let object = self.object.clone();
        self.findings.push(Finding {
            object,
            pod: None,
            key: message.clone(),
            state,
            after,
            after_import: after,
            message,
        });
    }

    /// Adds a step that ends by itself.
    pub(super) fn wait_for(&mut self, message: impl Into<String>) {
        self.add(ReleaseState::Stuck, self.deadline.unwrap_or(STEP_TIME), message);
    }

    fn add_for_pod(&mut self, pod: &Object, finding: PodFinding<'_>) {
        let PodFinding { tag, state, after, after_import, message } = finding;
        let key = format!("{} {tag}", pod.uid());
        let pod = Some(format!("{}/{}", pod.namespace(), pod.name()));

        let object = self.object.clone();
        self.findings.push(Finding { object, pod, key, state, after, after_import, message: message.into() });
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
        let finding = PodFinding::new(tag, ReleaseState::Reverted, after, condition.message());
        self.add_for_pod(pod, PodFinding { after_import: after.max(RECONSIDERATION_TIME), ..finding });
        true
    }

    /// Adds a pod of the release's version. `min_ready` is its workload's `minReadySeconds`.
    pub(super) fn add_pod(&mut self, pod: &Object, min_ready: Duration) {
        let seen = Observation::from_pod(pod, self.of_kubelet);
        let has_trial = trial::policy(pod.meta()).is_some() && trial::workload(pod.meta(), pod.pod_spec()).is_some();
        let condition = pod.pod_status().condition(CONDITION).unwrap_or_default();
        let is_scheduled = pod.pod_status().condition(reasons::POD_SCHEDULED).is_none_or(|it| it.status() == "True");

        let finding = match (pod.phase(), seen.activity) {
            ("Succeeded", _) => return,
            ("Failed", _) => PodFinding::stuck("failed", CONFIRMATION_TIME, &seen.cause),
            _ if trial::is_restored(pod.meta()) => {
                PodFinding::new("compared", ReleaseState::Progressing, Duration::ZERO, "its last good version runs")
            }
            // A trial has its own deadlines, but does not start while the pod waits for its predecessor.
            _ if has_trial && is_scheduled && condition.status() != "True" => match condition.reason() {
                "Failed" => PodFinding {
                    after_import: RECONSIDERATION_TIME,
                    ..PodFinding::stuck("trial failed", Duration::ZERO, condition.message())
                },
                _ => PodFinding::new("on trial", ReleaseState::Progressing, Duration::ZERO, "it is on trial"),
            },
            (_, Activity::Ready) => {
                let after = if has_trial { Duration::ZERO } else { SETTLE_TIME.max(min_ready) };
                PodFinding::new(
                    format!("ready {}", seen.restarts),
                    ReleaseState::Committed,
                    after,
                    "it has to stay ready",
                )
            }
            _ => self.not_ready(pod, &seen),
        };
        self.add_for_pod(pod, finding);
    }

    fn not_ready<'a>(&self, pod: &Object, seen: &'a Observation) -> PodFinding<'a> {
        match seen.activity {
            Activity::Exited => {
                let has_failed = self.verdict == ReleaseState::Progressing && seen.max_restarts >= MAX_RESTARTS;
                let after = if has_failed { Duration::ZERO } else { DOWN_TIME };

                // A release may have repaired the configuration, so only an exit after its import counts.
                let finding = PodFinding::stuck(format!("exited {}", seen.restarts), after, &seen.cause);
                PodFinding { after_import: STEP_TIME, ..finding }
            }
            Activity::PullFailed | Activity::Blocked | Activity::Failed => {
                PodFinding::stuck("blocked", BLOCKED_TIME, &seen.cause)
            }
            // A pod is Pending while its init containers run.
            Activity::Unready if pod.phase() == "Running" => {
                let delays =
                    pod.pod_spec().all_containers().filter_map(|it| it.readiness_probe().initial_delay_seconds());
                let delay = Duration::from_secs(delays.max().unwrap_or(0).unsigned_abs())
                    + Duration::from_millis(seen.startup_ms);
                PodFinding::stuck("unready", self.deadline.unwrap_or(UNREADY_TIME + delay), &seen.cause)
            }
            Activity::Unready | Activity::Starting | Activity::Ready => {
                PodFinding::stuck("starting", self.deadline.unwrap_or(STEP_TIME), "it is starting")
            }
        }
    }

    /// Adds an outdated pod of a StatefulSet, which the controller replaces only once it is ready.
    pub(super) fn add_blocking_pod(&mut self, pod: &Object) {
        let seen = Observation::from_pod(pod, self.of_kubelet);
        if seen.activity == Activity::Ready {
            return;
        }

        // The states of a crash loop alternate.
        let is_crashing = seen.max_restarts >= MAX_RESTARTS;
        let after = if is_crashing { BLOCKED_TIME } else { self.not_ready(pod, &seen).after.max(BLOCKED_TIME) };
        let message = "it is outdated, but its StatefulSet replaces only pods that are ready; delete it";
        self.add_for_pod(pod, PodFinding::stuck("outdated", after, message));
    }

    /// Adds a pod that the release's change of a ConfigMap or a Secret has not reached.
    pub(super) fn add_outdated_variables(&mut self, pod: &Object) {
        let condition = pod.pod_status().condition(trial::VARIABLES_CONDITION).unwrap_or_default();
        self.add_for_pod(pod, PodFinding::stuck("variables", CONFIRMATION_TIME, condition.message()));
    }

    /// Adds a pod of a Job, which counts the exits itself.
    pub(super) fn add_job_pod(&mut self, pod: &Object) {
        let seen = Observation::from_pod(pod, self.of_kubelet);
        if matches!(seen.activity, Activity::PullFailed | Activity::Blocked) {
            self.add_for_pod(pod, self.not_ready(pod, &seen));
        }
    }
}
