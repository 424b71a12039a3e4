//! A pod's admission state, and its status before admission (RES-08, META-10).

use alloc::borrow::Cow;
use alloc::string::String;
use alloc::vec;

use serde::{Deserialize, Serialize};

use super::termination::{Cause, NodeVerdict};
use super::{Pod, SyncContext};
use crate::event::EventKind;
use crate::messages::Action;
use crate::placement::Peer;
use crate::reasons;
use crate::status::{Condition, ConditionStatus, CowStr, Phase, PodStatus};

/// The admission state of a pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AdmissionState {
    /// Pending, with the reason and message of `PodScheduled`.
    Waiting { reason: CowStr, message: String },
    /// Admitted: the pod's resources are allocated and its containers may run.
    Taken,
    /// Rejected permanently.
    Refused,
}

impl Pod {
    /// Marks the pod as admitted.
    pub(crate) fn admit(&mut self, context: &mut SyncContext<'_>) {
        self.seat = AdmissionState::Taken;
        self.nomination = None;
        self.status.start_time = Some(context.now);
        let (namespace, name) = (&self.meta.namespace, &self.meta.name);
        let message = alloc::format!("Successfully assigned {namespace}/{name} to {}", context.config.node_name);
        self.event(context, None, EventKind::Normal, "Scheduled", message);
    }

    /// Keeps the pod pending. Records an event when the reason or message changes.
    pub(crate) fn mark_pending(&mut self, reason: &'static str, message: String, context: &mut SyncContext<'_>) {
        let state = AdmissionState::Waiting { reason: CowStr::Borrowed(reason), message };
        if self.seat == state {
            return;
        }
        if let AdmissionState::Waiting { message, .. } = &state
            && reason != reasons::SCHEDULING_GATED
        {
            self.event(context, None, EventKind::Warning, "FailedScheduling", message.clone());
        }
        self.seat = state;
    }

    /// Clears the message of a pending pod, so that the next [`mark_pending`](Self::mark_pending) records an event.
    pub(crate) fn clear_pending_message(&mut self) {
        if let AdmissionState::Waiting { message, .. } = &mut self.seat {
            message.clear();
        }
    }

    /// Rejects the pod: it enters phase Failed and never runs.
    pub(crate) fn reject(&mut self, reason: impl Into<CowStr>, message: String, context: &mut SyncContext<'_>) {
        let reason = reason.into();
        self.seat = AdmissionState::Refused;
        self.status.start_time = Some(context.now);
        let event = self.recorder.record(
            &self.uid,
            context,
            String::new(),
            EventKind::Warning,
            reason.clone(),
            message.clone(),
        );
        context.emit(Action::Record { event });
        let message = alloc::format!("Pod was rejected: {message}");
        self.start_termination(
            Cause::Node(NodeVerdict { reason, message, disruption: None, grace_seconds: Some(0) }),
            context,
        );
    }

    pub(crate) fn is_waiting(&self) -> bool {
        matches!(self.seat, AdmissionState::Waiting { .. })
    }

    pub(crate) fn is_admitted(&self) -> bool {
        self.seat == AdmissionState::Taken
    }

    /// Returns true if the pod is admitted and has not been torn down.
    pub(crate) fn holds_resources(&self) -> bool {
        self.is_admitted() && !self.is_torn_down()
    }

    /// Returns the attributes that affect the scheduling of other pods.
    pub(crate) fn as_peer(&self) -> Peer<'_> {
        Peer { namespace: &self.meta.namespace, labels: &self.meta.labels, placement: &self.spec.placement }
    }

    /// Generates the status of a pod that was never admitted.
    pub(super) fn unadmitted_status(&self) -> PodStatus {
        let (status, reason, message) = match &self.seat {
            AdmissionState::Waiting { reason, message } => (ConditionStatus::False, reason.clone(), message.clone()),
            AdmissionState::Taken | AdmissionState::Refused => {
                (ConditionStatus::True, Cow::Borrowed(""), String::new())
            }
        };
        let observed_generation = self.meta.generation;
        let scheduled = Condition {
            kind: Cow::Borrowed(reasons::POD_SCHEDULED),
            status,
            reason,
            message,
            last_transition_time: None,
            observed_generation,
        };
        let mut new = PodStatus {
            observed_generation,
            conditions: vec![scheduled],
            start_time: self.status.start_time,
            qos_class: self.status.qos_class,
            ..PodStatus::default()
        };
        if let Some(Cause::Node(verdict)) = self.ending.as_ref().map(|termination| &termination.cause) {
            new.phase = Phase::Failed;
            new.reason = verdict.reason.clone();
            new.message = verdict.message.clone();
        }
        new
    }
}
