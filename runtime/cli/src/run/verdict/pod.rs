//! The health of one pod.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use husk_api::health::{FailedProbe, Finding, Observation};
use husk_api::k8s::Pod;
use husk_api::{WallClockEpoch, status_object, view};
use husk_core::duration::HumanDuration;
use husk_core::event::{Event, EventKind};
use husk_core::io::{Outcome, Trap};
use husk_core::runtime::StopReason;
use husk_core::status::{ConditionStatus, ContainerState, ContainerStatus, Phase, PodStatus};
use husk_core::{reasons, signal};
use husk_node::HOOK_FAILED;
use husk_release::{State, Task};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{Failure, Reason};
use crate::run::exits::{Ended, Lifetime, List, Owner, lifetimes};
use crate::run::reporter::{containers, last_termination};

/// The state that a pod has reached.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    Starting,
    Ready,
    /// The pod has to succeed, because it is a Job's or one of its containers has completed.
    Completing,
    Completed,
    /// The run is deleting the pod after it has lasted.
    Stopping,
}

pub(super) struct PodHealth {
    name: String,
    pub(super) progress: Progress,
    /// The reason why a ready pod cannot count as healthy yet.
    pub(super) doubt: Option<Failure>,
    /// The containers that may complete, with their lists.
    may_complete: BTreeMap<String, List>,
    status: PodStatus,
    /// The Pod object, with that status.
    object: Value,
    /// The message of the last warning about each container, and about the pod.
    warnings: BTreeMap<Option<String>, String>,
    /// The IDs of the containers that have exited.
    exited: BTreeSet<String>,
}

impl PodHealth {
    pub(super) fn new(name: &str, pod: &Pod, owner: Owner) -> Self {
        let may_complete = lifetimes(pod, owner).into_iter().filter(|(_, container, lifetime)| match lifetime {
            Lifetime::Service => false,
            Lifetime::Task => true,
            Lifetime::Either => container.readiness_probe.is_none(),
        });

        Self {
            name: name.into(),
            progress: if owner == Owner::Job { Progress::Completing } else { Progress::Starting },
            doubt: None,
            may_complete: may_complete.map(|(list, container, _)| (container.name.clone(), list)).collect(),
            status: PodStatus::default(),
            object: json!(pod),
            warnings: BTreeMap::new(),
            exited: BTreeSet::new(),
        }
    }

    pub(super) fn on_event(&mut self, event: &Event) -> Result<(), Failure> {
        let container = event.container();
        if event.kind == EventKind::Warning {
            self.warnings.insert(container.map(String::from), event.message.clone());
        }

        match (&*event.reason, self.progress) {
            (HOOK_FAILED | "FailedPostStartHook" | "FailedPreStopHook", _) => {
                Err(self.failure(container, Reason::HookFailed, format!("failed: {}", event.message)))
            }
            // The exit may follow only after the grace period.
            ("Killing", Progress::Starting | Progress::Ready) => {
                let cause = self.warning(container).or_else(|| self.warning(None)).unwrap_or(&event.message);
                Err(self.failure(container, Reason::Stopped, format!("had to be stopped: {cause}")))
            }
            _ => Ok(()),
        }
    }

    /// Asks the judge about a ready pod, given the kubelet's findings about it.
    pub(super) fn on_findings(&mut self, findings: &[&Finding]) {
        self.doubt = None;
        if self.progress != Progress::Ready {
            return;
        }

        let pod = view::Pod::new(&self.object).into();
        let seen = Observation::new(pod, findings);
        let is_open = |it: &husk_release::Finding| !matches!(it.state, State::Fulfilled | State::Silent);
        let Some(open) = seen.judge(pod, "").into_iter().find(is_open) else { return };

        let (container, reason, cause) = match (&open.duty.task, &seen.failing_probe, &seen.unprobed) {
            (Task::Ready, Some(FailedProbe { container, .. }), _) => {
                (container, Reason::Failing, with_detail("fails a probe", self.warning(Some(container))))
            }
            (Task::Ready, None, Some(container)) => {
                (container, Reason::TimedOut, "has not passed its liveness probe yet; raise --timeout".into())
            }
            _ => (&open.duty.container, Reason::Failing, format!("fails a duty: {}", open.message)),
        };
        self.doubt = Some(self.failure(Some(container.as_str()).filter(|it| !it.is_empty()), reason, cause));
    }

    pub(super) fn on_exit(&mut self, ended: &Ended) -> Result<(), Failure> {
        self.exited.insert(ended.id.clone());
        let container = Some(ended.container.as_str());
        let exit = with_detail(&format!("exited with code {}", ended.outcome.exit_code()), Some(&ended.message));

        let (reason, cause) = match (ended.outcome, ended.stopped_for) {
            (Outcome::Trap(Trap::OutOfMemory), _) => {
                (Reason::OomKilled, with_detail("was OOMKilled", Some(&ended.message)))
            }
            _ if ended.has_reached_limit => {
                (Reason::OomKilled, "reached its memory limit in a probe, a hook or a request; raise the limit".into())
            }
            _ if ended.has_stopped_gracefully() => return Ok(()),
            _ if ended.has_completed() => match self.may_complete.get(&ended.container) {
                Some(List::App) if self.progress != Progress::Stopping => {
                    self.progress = Progress::Completing;
                    return Ok(());
                }
                Some(_) => return Ok(()),
                None => (Reason::Exited, "exited with code 0, but is meant to keep running".into()),
            },
            (_, None) => (Reason::Exited, exit),
            (Outcome::Signal(signal::KILL), Some(StopReason::PodEnds)) => {
                (Reason::Killed, "did not exit within its grace period, and was killed".into())
            }
            (_, Some(StopReason::PodEnds)) => (Reason::Exited, format!("failed while it was stopping, and {exit}")),
            (_, Some(_)) => (Reason::Stopped, with_detail("had to be stopped", self.warning(container))),
        };
        Err(self.failure(container, reason, cause))
    }

    pub(super) fn on_status(&mut self, status: &PodStatus) -> Result<(), Failure> {
        self.status = status.clone();
        self.object["status"] = json!(status_object(status, &WallClockEpoch(Timestamp::UNIX_EPOCH)));

        // A container that could not start has a termination, but no exit.
        for container in containers(status) {
            if let Some(end) = last_termination(container).filter(|end| !self.exited.contains(&end.container_id))
                && self.progress != Progress::Stopping
            {
                let cause = with_detail("could not start", Some(&end.message));
                return Err(self.failure(Some(&container.name), Reason::Exited, cause));
            }
        }

        match (self.progress, status.phase) {
            (Progress::Stopping, _) => {}
            (_, Phase::Failed) => {
                let cause = with_detail(&with_detail("failed", Some(&status.reason)), Some(&status.message));
                return Err(self.failure(None, Reason::PodFailed, cause));
            }
            (Progress::Completing, Phase::Succeeded) => self.progress = Progress::Completed,
            (Progress::Starting, _) if self.is_ready() => self.progress = Progress::Ready,
            (Progress::Ready, _) if !self.is_ready() => return Err(self.unready(Reason::NotReady, "became unready")),
            _ => {}
        }
        Ok(())
    }

    /// Returns the failure of a pod that did not reach `goal` within `time`.
    pub(super) fn timed_out(&self, goal: &str, time: Duration) -> Failure {
        let time = HumanDuration(Duration::from_millis(time.as_millis().try_into().unwrap_or(u64::MAX)));
        self.unready(Reason::TimedOut, &format!("did not {goal} within {time}"))
    }

    /// Fails if the pod is gone although a container has not exited, as happens without a grace period.
    pub(super) fn check_stopped(&self) -> Result<(), Failure> {
        let is_running = |container: &&ContainerStatus| {
            !container.container_id.is_empty() && !self.exited.contains(&container.container_id)
        };
        let Some(container) = containers(&self.status).find(is_running) else { return Ok(()) };

        let cause = "had no time to stop; raise terminationGracePeriodSeconds";
        Err(self.failure(Some(&container.name), Reason::Killed, cause.into()))
    }

    fn is_ready(&self) -> bool {
        self.status.conditions.iter().any(|it| it.kind == reasons::READY && it.status == ConditionStatus::True)
    }

    /// Returns a failure of the container that holds the pod back, or else of the pod.
    fn unready(&self, reason: Reason, text: &str) -> Failure {
        let is_blocking = |container: &&ContainerStatus| match &container.state {
            ContainerState::Running { .. } if reason == Reason::TimedOut && self.progress == Progress::Completing => {
                self.may_complete.contains_key(&container.name) || !container.started
            }
            ContainerState::Running { .. } => !container.ready,
            ContainerState::Waiting { .. } => true,
            ContainerState::Terminated(_) => false,
        };
        let container = containers(&self.status).find(is_blocking);
        let name = container.map(|container| container.name.as_str());

        let state = match container.map(|container| &container.state) {
            Some(ContainerState::Waiting { reason, .. }) => Some(&**reason),
            Some(_) => None,
            None => self.status.conditions.iter().map(|it| it.message.as_str()).find(|message| !message.is_empty()),
        };
        let detail = self.warning(name).or_else(|| self.warning(None)).or(state);
        self.failure(name, reason, with_detail(text, detail))
    }

    fn warning(&self, container: Option<&str>) -> Option<&str> {
        self.warnings.get(&container.map(String::from)).map(String::as_str)
    }

    fn failure(&self, container: Option<&str>, reason: Reason, cause: String) -> Failure {
        Failure { pod: Some(self.name.clone()), container: container.map(String::from), reason, cause }
    }
}

fn with_detail(text: &str, detail: Option<&str>) -> String {
    detail.filter(|detail| !detail.is_empty()).map_or_else(|| text.to_owned(), |detail| format!("{text}: {detail}"))
}
