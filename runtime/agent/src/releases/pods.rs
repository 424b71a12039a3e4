//! Presents the pods of a release to the judge.

use std::time::Duration;

use husk_api::trial;
use husk_api::trial::{CONDITION, REVERTED};
use husk_apiserver::Object;
use husk_release::{Cause, Finding, STEP_TIME, State, Task};

use crate::trials::{Activity, Observation};

/// Time after which a state that only a person can end counts as a failure.
pub(super) const CONFIRMATION_TIME: Duration = Duration::from_secs(5);

/// The state of the release that runs.
#[derive(Default)]
pub(super) struct Work {
    pub(super) findings: Vec<Finding>,
    /// The workloads that run another template than the release has.
    pub(super) deviations: Vec<Cause>,
    /// The pods that have been judged.
    pub(super) pods: Vec<Object>,
    /// The outdated pods that keep their StatefulSet from replacing them.
    pub(super) blocking: Vec<Object>,
    /// The digests of the Jobs and pods that have completed.
    pub(super) completed: Vec<String>,
}

/// One object of a release, whose findings are being collected.
pub(super) struct Subject<'a> {
    pub(super) name: &'a str,
    /// Whether its own trial decides which version it runs.
    pub(super) has_own_trial: bool,
    pub(super) of_kubelet: &'a [husk_node::Finding],
    pub(super) work: &'a mut Work,
}

pub(super) fn pod_name(pod: &Object) -> String {
    format!("{}/{}", pod.namespace(), pod.name())
}

impl Subject<'_> {
    pub(super) fn add(&mut self, task: Task, state: State, message: impl Into<String>) {
        self.work.findings.push(Finding::new(self.name, task, state, message));
    }

    /// Adds a step that ends by itself.
    pub(super) fn wait_for(&mut self, message: impl Into<String>) {
        self.add(Task::Rollout, State::Preparing(STEP_TIME), message);
    }

    /// Adds a state that does not end by itself.
    pub(super) fn fail(&mut self, task: Task, message: impl Into<String>) {
        self.add(task, State::failed_after(CONFIRMATION_TIME), message);
    }

    pub(super) fn deviate(&mut self, pod: Option<&Object>, message: impl Into<String>) {
        self.work.deviations.push(Cause { subject: self.name.into(), pod: pod.map(pod_name), message: message.into() });
    }

    /// Adds a pod that a workload's own trial runs in place of the release's version. Returns false for any other.
    pub(super) fn add_substitute(&mut self, pod: &Object) -> bool {
        let is_restored = trial::is_restored(pod.meta());
        let condition = pod.pod_status().condition(CONDITION).filter(|it| it.reason() == REVERTED);

        match condition.filter(|_| is_restored || self.has_own_trial) {
            Some(condition) => self.deviate(Some(pod), condition.message()),
            None if is_restored => self.wait_for("its last good version runs"),
            None => return false,
        }
        true
    }

    /// Adds a pod of the release's version.
    pub(super) fn add_pod(&mut self, pod: &Object) {
        self.work.findings.extend(Observation::from_pod(pod, self.of_kubelet).judge(pod.into(), self.name));
        self.work.pods.push(pod.clone());
    }

    /// Adds a pod of a Job if it cannot start. The Job counts the exits itself.
    pub(super) fn add_blocked_pod(&mut self, pod: &Object) -> bool {
        let seen = Observation::from_pod(pod, self.of_kubelet);
        let is_blocked = matches!(seen.activity, Activity::PullFailed | Activity::Blocked);

        if is_blocked {
            let findings = seen.judge(pod.into(), self.name).into_iter();
            self.work.findings.extend(findings.filter(|it| it.duty.container.is_empty()));
        }
        is_blocked
    }
}
