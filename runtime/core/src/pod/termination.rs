//! Pod termination: on deletion, completion, an exceeded deadline or a decision of the node (TERM-01, TERM-02, POD-09).
//!
//! A pod is terminating once its `ending` field is set. Its containers (one entry of `slots` each) are stopped, then
//! its sandbox is torn down, and finally the object of a deleted pod is removed.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::slot::SlotState;
use super::{Pod, SandboxState, SyncContext};
use crate::deletion::{self, Deletion};
use crate::disruption::Disruption;
use crate::event::EventKind;
use crate::grace::{self, DEFAULT_GRACE_SECONDS, MINIMUM_POD_GRACE_SECONDS};
use crate::messages::Action;
use crate::reasons;
use crate::runtime::StopReason;
use crate::spec::ContainerSpec;
use crate::spec::RestartPolicy::Never;
use crate::status::CowStr;
use crate::termination_order;
use crate::time::{Duration, Instant};

/// The termination state of a pod.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Termination {
    pub(super) cause: Cause,
}

/// The cause of a pod's termination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Cause {
    /// All containers have exited and none will restart.
    Finished,
    /// The pod was deleted.
    Deleted,
    /// `activeDeadlineSeconds` passed.
    DeadlineExceeded,
    /// The node rejected or terminated the pod.
    Node(NodeVerdict),
}

/// The details of a rejection or termination by the node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeVerdict {
    /// `status.reason`.
    pub(crate) reason: CowStr,
    /// `status.message`.
    pub(crate) message: String,
    /// The reason of the `DisruptionTarget` condition, if the pod is not at fault.
    pub(crate) disruption: Option<Disruption>,
    /// Overrides the pod's own grace period.
    pub(crate) grace_seconds: Option<i64>,
}

impl Cause {
    /// Returns the reason and message for the pod status.
    pub(super) fn status(&self) -> Option<(CowStr, &str)> {
        match self {
            Self::DeadlineExceeded => {
                Some((CowStr::Borrowed(reasons::DEADLINE_EXCEEDED), reasons::DEADLINE_EXCEEDED_MESSAGE))
            }
            Self::Node(verdict) => Some((verdict.reason.clone(), &verdict.message)),
            Self::Finished | Self::Deleted => None,
        }
    }
}

impl Pod {
    /// Handles a delete request. The grace period can only shrink (TERM-05). With 0, the object is removed immediately,
    /// and the containers get the minimum grace period (TERM-06).
    pub(crate) fn delete(&mut self, requested: Option<i64>, context: &mut SyncContext<'_>) {
        if self.gone {
            return;
        }
        let target = deletion::Target {
            deletion: self.deletion,
            spec_grace_seconds: self.spec.termination_grace_period_seconds.or(Some(DEFAULT_GRACE_SECONDS)),
            scheduled: !self.is_waiting(),
            phase: self.status.phase,
        };
        let deletion = match deletion::decide(&target, requested, context.now) {
            deletion::Verdict::Pending => return,
            deletion::Verdict::RemoveNow => Deletion { grace_seconds: 0, timestamp: context.now },
            deletion::Verdict::Shorten(deletion) => deletion,
            deletion::Verdict::Begin(deletion) => {
                self.increment_generation();
                deletion
            }
        };
        self.deletion = Some(deletion);
        context.emit(Action::StatusChanged { pod: self.uid.clone() });

        let mut deadline = deletion.timestamp;
        if deletion.grace_seconds == 0 {
            self.remove_object(context);
            self.stop_all_probes();
            deadline = context.now + seconds(MINIMUM_POD_GRACE_SECONDS);
        }

        if self.ending.is_none() {
            self.start_termination(Cause::Deleted, context);
        }
        for index in 0..self.slots.len() {
            self.shorten_stop_deadline(index, deadline, context);
        }
    }

    /// Removes the pod object. Any remaining cleanup continues afterwards.
    fn remove_object(&mut self, context: &mut SyncContext<'_>) {
        if !self.gone {
            self.gone = true;
            context.emit(Action::Gone { pod: self.uid.clone() });
        }
    }

    /// Returns the status reason if the node rejected or terminated the pod.
    pub(crate) fn ended_by_node(&self) -> Option<&str> {
        match &self.ending.as_ref()?.cause {
            Cause::Node(verdict) => Some(&verdict.reason),
            Cause::Finished | Cause::Deleted | Cause::DeadlineExceeded => None,
        }
    }

    pub(crate) fn is_terminating(&self) -> bool {
        self.ending.is_some()
    }

    /// Returns true if the sandbox has been removed.
    pub(super) fn is_torn_down(&self) -> bool {
        self.sandbox == SandboxState::TornDown
    }

    /// Returns true if a node shutdown terminated the pod and it is to be recreated at the next start, as a controller
    /// would do in a cluster. A pod with a container that must not run twice is not recreated (TERM-10).
    pub(crate) fn awaits_recreation(&self) -> bool {
        let is_restartable = |container: &ContainerSpec| container.restart_policy.is_some_and(|policy| policy != Never);
        let mut containers = self.spec.init_containers.iter().chain(&self.spec.containers);
        self.deletion.is_none()
            && self.ended_by_node() == Some(reasons::TERMINATED)
            && (self.spec.restart_policy != Never || containers.all(is_restartable))
    }

    /// Starts the termination of the pod.
    pub(super) fn start_termination(&mut self, cause: Cause, context: &mut SyncContext<'_>) {
        if cause == Cause::DeadlineExceeded {
            let message = reasons::DEADLINE_EXCEEDED_MESSAGE;
            self.event(context, None, EventKind::Normal, reasons::DEADLINE_EXCEEDED, message);
        }
        if cause == Cause::Finished && self.slots.iter().any(|slot| self.was_cut_short(slot)) {
            self.mark_interrupted(context);
        }
        self.ending = Some(Termination { cause });
        self.restart_all = false;
        self.stop_containers(StopReason::PodEnds, context);
    }

    /// Stops every container: sidecars after the apps, in reverse order (SIDE-04, SIDE-05).
    pub(super) fn stop_containers(&mut self, reason: StopReason, context: &mut SyncContext<'_>) {
        self.stop_liveness_and_startup_probes(context);
        // A starting container counts as running until the driver responds to its start.
        let may_run = |name: &str| {
            let state = self.slot_named(name).map(|index| &self.slots[index].state);
            matches!(state, Some(SlotState::Starting { .. } | SlotState::Live(_)))
        };
        let waits: Vec<Vec<usize>> = self
            .slots
            .iter()
            .map(|slot| {
                let others = termination_order::waits_for(&self.spec, &slot.name, may_run);
                others.into_iter().filter_map(|other| self.slot_named(other)).collect()
            })
            .collect();
        for (index, waits_for) in waits.into_iter().enumerate() {
            let message = self.stopping_message(index);
            let grace = self.kill_grace(index, reason);
            self.begin_stop(index, reason, message, grace, waits_for, context);
        }
    }

    fn stopping_message(&self, index: usize) -> String {
        format!("Stopping container {}", self.slots[index].name)
    }

    /// Returns the grace period of a container that is stopped for `reason`.
    pub(super) fn kill_grace(&self, index: usize, reason: StopReason) -> Duration {
        let deletion = self.deletion.map(|deletion| deletion.grace_seconds);
        let override_seconds = match self.ending.as_ref().map(|termination| &termination.cause) {
            Some(Cause::Node(verdict)) => verdict.grace_seconds,
            _ => None,
        };
        let grace =
            grace::container_grace_seconds(&self.spec, self.container(index), deletion, Some(reason), override_seconds);

        seconds(if deletion.is_some() { grace.max(MINIMUM_POD_GRACE_SECONDS) } else { grace })
    }

    /// Advances the termination. Once all containers are down the sandbox is removed, and after it the object of a
    /// deleted pod.
    pub(super) fn drive_termination(&mut self, context: &mut SyncContext<'_>) {
        if !self.all_down() {
            return;
        }
        let attempt = match self.sandbox {
            SandboxState::None { retry_at: None } => return self.mark_torn_down(),
            // A failed setup or the agent's previous run may have left volumes on disk.
            SandboxState::None { retry_at: Some(_) } => 0,
            SandboxState::SettingUp { attempt } | SandboxState::Ready { attempt } => attempt,
            SandboxState::TearingDown { .. } | SandboxState::TornDown => return,
        };
        self.sandbox = SandboxState::TearingDown { attempt };
        context.emit(Action::Teardown { pod: self.uid.clone(), attempt });
    }

    /// Records that the sandbox has been removed.
    pub(super) fn mark_torn_down(&mut self) {
        self.sandbox = SandboxState::TornDown;
        self.runtime.sandboxes.clear();
    }

    /// Removes the object of a deleted pod once its sandbox is removed (PHASE-09).
    pub(super) fn remove_object_if_torn_down(&mut self, context: &mut SyncContext<'_>) {
        if self.deletion.is_some() && self.sandbox == SandboxState::TornDown {
            self.remove_object(context);
        }
    }

    /// Returns the instant at which `activeDeadlineSeconds` expires (POD-09).
    pub(super) fn active_deadline(&self) -> Option<Instant> {
        let start = self.status.start_time?;
        let limit = self.spec.active_deadline_seconds?;
        Some(start + seconds(limit))
    }
}

fn seconds(seconds: i64) -> Duration {
    Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
}
