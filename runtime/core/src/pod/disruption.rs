//! Involuntary termination: preemption, taints, eviction and shutdown (COND-06, DISR-04, DISR-05, RES-09, TERM-10).

use alloc::string::String;

use super::slot::StopStep;
use super::termination::{Cause, NodeVerdict};
use super::{Pod, SandboxState, SyncContext};
use crate::disruption::Disruption;
use crate::event::EventKind;
use crate::eviction::Pressure;
use crate::reasons;
use crate::scheduling::{self, Taint};
use crate::status::{Condition, ConditionStatus, CowStr};
use crate::time::{Duration, Instant};

/// How long to wait for a stopped pod's resources to be freed before evicting another pod, as upstream.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long usage-based eviction waits for a pod that was interrupted by an agent restart.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

impl Pod {
    /// Sets the `DisruptionTarget` condition and deletes the pod, with the given grace period or its own.
    pub(crate) fn disrupt(
        &mut self,
        disruption: Disruption,
        grace_seconds: Option<i64>,
        context: &mut SyncContext<'_>,
    ) {
        if !self.status.phase.is_terminal() {
            self.set_condition(self.disruption_target(disruption, disruption.message().into()), context);
        }
        self.delete(grace_seconds, context);
    }

    /// Sets the `DisruptionTarget` condition of a pod that fails because the node interrupted it (TERM-10, TERM-11).
    pub(super) fn mark_interrupted(&mut self, context: &mut SyncContext<'_>) {
        let message = "The node interrupted the pod, whose restart policy does not let it resume".into();
        self.set_condition(self.disruption_target(Disruption::TerminationByKubelet, message), context);
    }

    /// Terminates the pod on the node's behalf. The object remains, in phase Failed.
    ///
    /// If the pod is already terminating, only its grace period is shortened (edge case 19).
    pub(crate) fn terminate(&mut self, verdict: NodeVerdict, context: &mut SyncContext<'_>) {
        let grace = verdict.grace_seconds;
        if self.ending.is_none() {
            self.start_termination(Cause::Node(verdict), context);
        }
        if let Some(grace) = grace {
            self.shorten_grace(grace, context);
        }
    }

    /// Evicts the pod for node pressure, with a grace period of at most `grace_seconds`.
    pub(crate) fn evict(&mut self, message: String, grace_seconds: i64, context: &mut SyncContext<'_>) {
        self.event(context, None, EventKind::Warning, reasons::EVICTED, message.clone());

        let verdict = NodeVerdict {
            reason: CowStr::Borrowed(reasons::EVICTED),
            message,
            disruption: Some(Disruption::TerminationByKubelet),
            grace_seconds: Some(self.spec.termination_grace_period_seconds.unwrap_or(0).min(grace_seconds)),
        };
        self.terminate(verdict, context);
    }

    /// Limits the remaining grace period of stopping containers to `seconds`.
    pub(crate) fn shorten_grace(&mut self, seconds: i64, context: &mut SyncContext<'_>) {
        let Ok(grace) = u64::try_from(seconds) else { return };
        for index in 0..self.slots.len() {
            self.shorten_stop_deadline(index, context.now + Duration::from_secs(grace), context);
        }
    }

    /// Returns true if this terminating pod is expected to free its resources soon, so that no other pod has to be
    /// evicted yet.
    ///
    /// Under memory pressure the wait is limited, because a teardown stalled by a hung disk holds only disk space.
    /// Under disk pressure it is unlimited, because no other pod could be removed from that disk either.
    pub(crate) fn will_reclaim(&self, now: Instant, pressure: Pressure) -> bool {
        if matches!(self.sandbox, SandboxState::TearingDown { .. })
            && matches!(pressure, Pressure::Disk | Pressure::Inodes)
        {
            return true;
        }
        let stops = self.slots.iter().filter_map(|slot| slot.live()?.stop.as_ref()).map(|stop| match stop.step {
            StopStep::Signalled { kill_at } => kill_at,
            StopStep::PreStop | StopStep::Turn | StopStep::Killed => stop.deadline,
        });
        let ends = self.runtime.instances.iter().filter_map(|instance| instance.finished_at);
        stops.chain(ends).max().is_some_and(|last| now < last + CLEANUP_TIMEOUT)
    }

    /// Returns true if a container was recently interrupted by an agent restart or a reboot and has not restarted yet.
    pub(crate) fn is_recovering(&self, now: Instant) -> bool {
        self.is_admitted()
            && self.ending.is_none()
            && self.slots.iter().any(|slot| {
                let ended = self.interrupted(slot).and_then(|newest| newest.finished_at);
                ended.is_some_and(|ended| now < ended + RECOVERY_TIMEOUT) && self.restarts(slot)
            })
    }

    /// Evicts the pod for exceeding one of its own limits, which is not a disruption.
    pub(crate) fn limit_exceeded(&mut self, message: String, context: &mut SyncContext<'_>) {
        if self.ending.is_some() || !self.is_admitted() {
            return;
        }
        self.event(context, None, EventKind::Warning, reasons::EVICTED, message.clone());
        let reason = CowStr::Borrowed(reasons::EVICTED);
        self.terminate(NodeVerdict { reason, message, disruption: None, grace_seconds: Some(0) }, context);
    }

    /// Updates the eviction deadline for `NoExecute` taints. Called on admission and when the taints change (DISR-05).
    pub(crate) fn apply_taints(&mut self, taints: &[Taint], context: &mut SyncContext<'_>) {
        // Static pods are never evicted for taints.
        if self.meta.is_static || !self.is_admitted() || self.ending.is_some() {
            return;
        }
        let due = match scheduling::tolerated_seconds(taints, &self.spec.placement.tolerations) {
            None => None,
            // A running timer is not reset, because the taint may be old. A new taint can only shorten it.
            Some(seconds) => {
                let due = context.now + Duration::from_secs(u64::try_from(seconds).unwrap_or(0));
                Some(self.taint_deadline.map_or(due, |running| running.min(due)))
            }
        };
        if due.is_none() && self.taint_deadline.is_some() {
            let message = alloc::format!("Cancelling deletion of Pod {}/{}", self.meta.namespace, self.meta.name);
            self.event(context, None, EventKind::Normal, "TaintManagerEviction", message);
        }
        self.taint_deadline = due;
    }

    /// Deletes the pod if its toleration of a `NoExecute` taint has expired.
    pub(super) fn evict_if_toleration_expired(&mut self, context: &mut SyncContext<'_>) {
        if self.ending.is_some() || self.taint_deadline.is_none_or(|due| due > context.now) {
            return;
        }
        self.taint_deadline = None;
        let message = alloc::format!("Marking for deletion Pod {}/{}", self.meta.namespace, self.meta.name);
        self.event(context, None, EventKind::Normal, "TaintManagerEviction", message);
        self.disrupt(Disruption::DeletionByTaintManager, None, context);
    }

    pub(super) fn disruption_target(&self, disruption: Disruption, message: String) -> Condition {
        Condition {
            kind: CowStr::Borrowed(reasons::DISRUPTION_TARGET),
            status: ConditionStatus::True,
            reason: CowStr::Borrowed(disruption.as_str()),
            message,
            last_transition_time: None,
            observed_generation: self.meta.generation,
        }
    }

    /// Preempts the pod in favour of a pod with higher priority (RES-08).
    pub(crate) fn preempt(&mut self, preemptor: &str, context: &mut SyncContext<'_>) {
        let message = alloc::format!("Preempted by pod {preemptor} on node {}", context.config.node_name);
        self.event(context, None, EventKind::Normal, "Preempted", message);
        self.disrupt(Disruption::PreemptionByScheduler, None, context);
    }
}
