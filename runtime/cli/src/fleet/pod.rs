//! A pod of the cluster, as `husk fleet` reads it.

use husk_api::health::Observation;
use husk_api::trial::{COMPARING, CONDITION, VARIABLES_CONDITION, WORKING_CONDITION};
use husk_api::{trial, view};
use husk_release::{State, Task};
use serde_json::Value;

/// The label with the hash of the template, on the pods and the ControllerRevisions of a DaemonSet.
pub(super) const REVISION: &str = "controller-revision-hash";
/// The reasons of a pod that do not report a failure.
const HARMLESS_REASONS: [&str; 3] = ["", "Preparing", "NodeLost"];

pub(super) struct Pod {
    json: Value,
    /// The state of its trial, if its node reports one.
    trial: Option<Trial>,
    is_waiting: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Trial {
    Running,
    Comparing,
    Committed,
    Reverted,
    Failed,
}

/// The progress of a pod, according to the last report of its node.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// It is on its way, without a failure so far. Holds the step.
    Starting(&'static str),
    /// A step has failed and is being repeated. Holds the cause.
    Stuck(String),
    OnTrial,
    /// The node briefly runs the last good version in its place, to compare the two. Holds the node's message.
    Comparing(String),
    /// It does not work, and neither does the previous version, so the node has no verdict. Holds the cause.
    Waiting(String),
    /// It has failed its trial, and the node has returned to an earlier version. Holds the cause.
    Reverted(String),
    /// It has failed its trial, and the node has no earlier version. Holds the cause.
    Failed(String),
    /// It is ready and has passed its trial.
    Committed,
    /// It is ready, and its node reports no trial.
    Ready,
}

impl Pod {
    pub(super) fn new(json: Value) -> Self {
        let status = view::Pod::new(&json).status();
        let verdict = status.condition(CONDITION).unwrap_or_default();
        let trial = match verdict.reason() {
            _ if verdict.status() == "True" => Some(Trial::Committed),
            trial::ON_TRIAL if status.reason() == COMPARING => Some(Trial::Comparing),
            trial::ON_TRIAL => Some(Trial::Running),
            trial::REVERTED => Some(Trial::Reverted),
            "Failed" => Some(Trial::Failed),
            _ => None,
        };

        let is_waiting = match status.condition(trial::WAITING_CONDITION) {
            Some(waiting) => waiting.status() == "True",
            // Nodes of release 0.5.0 lack that condition, and mark only the message. No other code reads the prefix.
            None => verdict.message().starts_with(trial::WAITING),
        };
        Self { json, trial, is_waiting }
    }

    pub(super) fn view(&self) -> view::Pod<'_> {
        view::Pod::new(&self.json)
    }

    pub(super) fn meta(&self) -> view::ObjectMeta<'_> {
        self.view().meta()
    }

    pub(super) fn name(&self) -> &str {
        self.meta().name()
    }

    pub(super) fn uid(&self) -> &str {
        self.meta().uid()
    }

    pub(super) fn is_terminating(&self) -> bool {
        self.meta().is_terminating()
    }

    pub(super) fn is_running(&self) -> bool {
        self.view().status().phase() == "Running"
    }

    /// Returns the name of the pod's node. Until a DaemonSet's pod is scheduled, only its affinity has that name.
    pub(super) fn node(&self) -> &str {
        let spec = self.view().spec();
        let required = spec.affinity().node_affinity().required_during_scheduling_ignored_during_execution();
        let field = required.node_selector_terms().first().match_fields().first();

        match spec.node_name() {
            "" if field.operator() == "In" => field.values().first(),
            name => name,
        }
    }

    /// Returns the hash of the template from which a controller has created the pod.
    pub(super) fn revision(&self) -> &str {
        let labels = self.meta().labels();
        labels.get(REVISION).or(labels.get("pod-template-hash")).unwrap_or_default()
    }

    /// Returns whether the containers are ready. The cluster resets the condition `Ready` when the node is offline.
    pub(super) fn is_ready(&self) -> bool {
        self.condition("ContainersReady").status() == "True"
    }

    /// Returns the time at which the result of [`is_ready`](Self::is_ready) last changed.
    pub(super) fn readiness_changed(&self) -> Option<&str> {
        self.condition("ContainersReady").last_transition_time()
    }

    /// Returns whether the pod has passed its trial, whatever has happened to it since.
    pub(super) fn is_committed(&self) -> bool {
        self.trial == Some(Trial::Committed)
    }

    /// Returns whether the node has no verdict, because the previous version fails too.
    pub(super) fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// Returns whether the pod has passed its trial and still runs, but is not ready, as when its meter is off.
    pub(super) fn has_outage(&self) -> bool {
        self.is_committed() && !self.is_ready() && self.failure().is_none()
    }

    /// Returns whether the progress is [`Progress::Failed`].
    pub(super) fn has_never_worked(&self) -> bool {
        matches!(self.progress(), Progress::Failed(_))
    }

    /// Returns the node's description of the duties that the pod's guests report as failing.
    pub(super) fn failing_duties(&self) -> Option<&str> {
        self.violation(WORKING_CONDITION)
    }

    /// Returns the node's description of the ConfigMaps and Secrets that have changed since a container read them.
    pub(super) fn outdated_variables(&self) -> Option<&str> {
        self.violation(VARIABLES_CONDITION)
    }

    pub(super) fn restarts(&self) -> u64 {
        self.observe().restarts
    }

    pub(super) fn progress(&self) -> Progress {
        let message = || self.condition(CONDITION).message().to_owned();

        match self.trial {
            Some(Trial::Committed) if self.is_ready() => Progress::Committed,
            Some(Trial::Comparing) => Progress::Comparing(message()),
            _ if self.is_waiting => Progress::Waiting(message()),
            Some(Trial::Reverted) => Progress::Reverted(message()),
            Some(Trial::Failed) => Progress::Failed(message()),
            // The node has its own deadline for the readiness.
            Some(Trial::Running) => self.failure().map_or(Progress::OnTrial, Progress::Stuck),
            _ if self.is_ready() => Progress::Ready,
            _ => match self.failure() {
                Some(cause) => Progress::Stuck(cause),
                None if self.is_running() => Progress::Stuck("the pod is not ready".into()),
                None if self.view().status().reason() == "Preparing" => Progress::Starting("preparing"),
                None => Progress::Starting("starting"),
            },
        }
    }

    /// Returns the condition of this type, which is unset if the pod lacks it.
    fn condition(&self, kind: &str) -> view::PodCondition<'_> {
        self.view().status().condition(kind).unwrap_or_default()
    }

    /// Returns the message of a condition about running containers, if that is false.
    fn violation(&self, kind: &str) -> Option<&str> {
        let condition = self.condition(kind);
        // While another pod runs in its place, a pod may still have the conditions of its last run.
        (condition.status() == "False" && self.is_running()).then(|| condition.message())
    }

    /// Returns the reason why the pod cannot start, or why a container has exited.
    fn failure(&self) -> Option<String> {
        let status = self.view().status();
        if !HARMLESS_REASONS.contains(&status.reason()) {
            return Some(format!("{}: {}", status.reason(), status.message()).trim_end_matches([':', ' ']).into());
        }

        let findings = self.observe().judge(self.view().into(), "");
        let counts = |task: &Task| *task == Task::Start || (*task == Task::Run && !self.is_terminating());
        let failed = findings.into_iter().find(|it| counts(&it.duty.task) && matches!(it.state, State::Failed { .. }));
        failed.map(|it| it.message)
    }

    fn observe(&self) -> Observation {
        Observation::new(self.view().into(), &[])
    }
}

/// Returns the uid of an object's controller, which is empty if it has none.
pub(super) fn controller_uid(meta: view::ObjectMeta<'_>) -> &str {
    meta.controller().unwrap_or_default().uid()
}

/// Returns the ControllerRevisions in a list that belong to the DaemonSet with this uid.
pub(super) fn revisions<'a>(history: &'a [Value], owner: &str) -> impl Iterator<Item = view::ControllerRevision<'a>> {
    history
        .iter()
        .map(view::ControllerRevision::new)
        .filter(move |it| !owner.is_empty() && controller_uid(it.meta()) == owner)
}

/// Returns the hash of the current template of the DaemonSet with this uid, given a list of ControllerRevisions.
pub(super) fn latest_revision<'a>(history: &'a [Value], owner: &str) -> Option<&'a str> {
    revisions(history, owner).max_by_key(|it| it.revision())?.meta().labels().get(REVISION)
}

#[cfg(test)]
impl Pod {
    /// Returns a pod of the DaemonSet `meter` on the node `pump`, from a revision and properties, as in `v2 ready`.
    pub(super) fn sample(description: &str) -> Self {
        use serde_json::json;

        let mut words = description.split(' ');
        let revision = words.next().expect("a revision");
        let mut pod = Self::new(json!({
            "metadata": {
                "namespace": "plant", "name": revision, "uid": revision, "labels": {REVISION: revision},
                "ownerReferences": [{"kind": "DaemonSet", "name": "meter", "uid": "set", "controller": true}],
            },
            "spec": {"nodeName": "pump", "containers": [{"image": format!("example.com/meter:{revision}")}]},
            "status": {"phase": "Pending"},
        }));

        let negative = |kind: &str, reason: &str, message: &str| json!({"type": kind, "status": "False", "reason": reason, "message": message});
        let mut conditions = Vec::new();
        for word in words {
            match word {
                "deleted" => pod = pod.with(&json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}})),
                "ready" => {
                    pod = pod.with(&json!({"status": {"phase": "Running"}}));
                    conditions.push(json!({"type": "ContainersReady", "status": "True"}));
                }
                "committed" => conditions.push(json!({"type": CONDITION, "status": "True"})),
                "waiting" => conditions.push(json!({"type": trial::WAITING_CONDITION, "status": "True"})),
                "failing" => conditions.push(negative(WORKING_CONDITION, "", "meter/voltage fails")),
                "stale" => conditions.push(negative(VARIABLES_CONDITION, "", "secret/login has changed")),
                "OnTrial" | "Reverted" | "Failed" => conditions.push(negative(CONDITION, word, "cause")),
                "Unschedulable" => conditions.push(negative("PodScheduled", word, "cause")),
                COMPARING => pod = pod.with(&json!({"status": {"reason": word}})),
                _ => {
                    pod =
                        pod.with(&json!({"status": {"containerStatuses": [{"state": {"waiting": {"reason": word}}}]}}))
                }
            }
        }
        pod.with(&json!({"status": {"conditions": conditions}}))
    }

    /// Returns the pod after a merge patch.
    pub(super) fn with(mut self, patch: &Value) -> Self {
        husk_api::json::merge_patch(&mut self.json, patch);
        Self::new(self.json)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn waiting_is_read_from_new_and_old_nodes() {
        let condition =
            json!({"type": CONDITION, "status": "False", "reason": "Reverted", "message": "waiting: cause"});
        let old = Pod::sample("v2").with(&json!({"status": {"conditions": [condition]}}));

        assert_eq!(old.progress(), Progress::Waiting("waiting: cause".into()));
        assert_eq!(Pod::sample("v2 Reverted waiting").progress(), Progress::Waiting("cause".into()));
        assert_eq!(Pod::sample("v2 Reverted").progress(), Progress::Reverted("cause".into()));
    }
}
