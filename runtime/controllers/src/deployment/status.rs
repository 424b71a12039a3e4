//! The status of a Deployment, and its progress deadline.

use husk_api::view;
use jiff::SignedDuration;
use serde_json::json;

use super::Rollout;
use crate::kinds::DEPLOYMENT;
use crate::status_draft::REPLICA_FAILURE;
use crate::{Plan, Target, Write, json};

const PROGRESSING: &str = "Progressing";
const COMPLETE: &str = "NewReplicaSetAvailable";
const PAUSED: &str = "DeploymentPaused";
const TIMED_OUT: &str = "ProgressDeadlineExceeded";

impl Rollout<'_> {
    /// Returns `progressDeadlineSeconds`. The largest value means that there is no deadline.
    fn deadline(&self) -> Option<SignedDuration> {
        let seconds = self.spec.progress_deadline_seconds();
        seconds.filter(|seconds| *seconds < i32::MAX.into()).map(SignedDuration::from_secs)
    }

    pub(super) fn progress_reason(&self) -> &str {
        self.conditions.get(PROGRESSING).reason()
    }

    pub(super) fn set_progress(&mut self, status: &str, reason: &str, message: &str) {
        if self.deadline().is_some() {
            self.conditions.set(PROGRESSING, status, reason, message);
        }
    }

    fn updated(&self) -> i64 {
        let Some(set) = self.new_set() else { return 0 };
        set.counts.active - set.pods.iter().map(|pod| i64::from(pod.is_active() && pod.is_restored())).sum::<i64>()
    }

    /// Returns whether all desired pods are updated and available, and no others are active.
    pub(super) fn is_complete(&self) -> bool {
        let counts = [self.updated(), self.total(|set| set.counts.active), self.total(|set| set.counts.available)];
        self.new.is_some() && counts == [self.replicas; 3]
    }

    /// Reports a pause or its end. The time of a pause does not count towards the deadline.
    pub(super) fn report_pause(&mut self, is_paused: bool) {
        match (is_paused, self.progress_reason()) {
            (true, reason) if reason != TIMED_OUT => self.set_progress("Unknown", PAUSED, "Deployment is paused"),
            (false, PAUSED) => self.set_progress("Unknown", "DeploymentResumed", "Deployment is resumed"),
            _ => {}
        }
    }

    /// Updates the condition `Progressing`, and sets the timer for the deadline.
    pub(super) fn report_progress(&mut self, is_scaling_down: bool, is_clock_set: bool) {
        let Some(deadline) = self.deadline() else { return self.conditions.remove(PROGRESSING) };
        let (active, updated) = (self.total(|set| set.counts.active), self.updated());
        // Pods that fail after a complete rollout do not start another one.
        if self.progress_reason() == COMPLETE && active == updated && !is_scaling_down {
            return;
        }
        let subject = match self.new_set() {
            Some(set) => format!("ReplicaSet {:?}", set.name()),
            None => format!("Deployment {:?}", json::name(self.deployment)),
        };
        if self.is_complete() {
            return self.set_progress("True", COMPLETE, &format!("{subject} has successfully progressed."));
        }
        if self.new.is_none() && self.context.create_error.is_some() {
            return;
        }
        let before = view::Deployment::new(self.deployment).status();
        let has_progressed = is_scaling_down
            || updated > before.updated_replicas().unwrap_or(0)
            || active - updated < before.replicas().unwrap_or(0) - before.updated_replicas().unwrap_or(0)
            || self.total(|set| set.counts.ready) > before.ready_replicas().unwrap_or(0)
            || self.total(|set| set.counts.available) > before.available_replicas().unwrap_or(0);
        if has_progressed || matches!(self.progress_reason(), "" | COMPLETE) {
            self.set_progress("True", "ReplicaSetUpdated", &format!("{subject} is progressing."));
            self.conditions.touch(PROGRESSING);
        }
        if self.progress_reason() == TIMED_OUT {
            return;
        }
        let now = self.context.now;
        let last_progress = json::time(self.conditions.get(PROGRESSING).last_update_time());
        let last_progress = last_progress.filter(|time| !is_clock_set && *time <= now).unwrap_or_else(|| {
            self.conditions.touch(PROGRESSING);
            now
        });
        match last_progress.checked_add(deadline) {
            Ok(due) if due <= now => {
                self.set_progress("False", TIMED_OUT, &format!("{subject} has timed out progressing."))
            }
            Ok(due) => self.plan.wake(due),
            Err(_) => {}
        }
    }

    /// Copies the condition `ReplicaFailure` from the newest ReplicaSet that has it.
    fn report_replica_failure(&mut self) {
        let conditions = self.sets.iter().rev().flat_map(|set| view::ReplicaSet::new(set.object).status().conditions());
        match conditions.into_iter().find(|condition| condition.type_() == REPLICA_FAILURE) {
            Some(failure) => {
                self.conditions.set(REPLICA_FAILURE, failure.status(), failure.reason(), failure.message());
            }
            None => self.conditions.remove(REPLICA_FAILURE),
        }
    }

    /// Adds the status to the plan and returns the plan.
    pub(super) fn finish(mut self) -> Plan {
        let available = self.total(|set| set.counts.available);
        let (status, reason, message) = if available >= self.replicas - self.max_unavailable {
            ("True", "MinimumReplicasAvailable", "Deployment has minimum availability.")
        } else {
            ("False", "MinimumReplicasUnavailable", "Deployment does not have minimum availability.")
        };
        self.conditions.set("Available", status, reason, message);
        self.report_replica_failure();
        let counters = [
            ("observedGeneration", view::meta(self.deployment).generation().unwrap_or(0)),
            ("replicas", self.total(|set| set.counts.active)),
            ("updatedReplicas", self.updated()),
            ("readyReplicas", self.total(|set| set.counts.ready)),
            ("availableReplicas", available),
            ("unavailableReplicas", (self.total(|set| set.replicas) - available).max(0)),
            ("collisionCount", self.collision_count.unwrap_or(0)),
        ];
        let terminating = self.total(|set| set.counts.terminating);
        let mut status = json!({"conditions": self.conditions.list, "terminatingReplicas": terminating});
        json::set_counters(&mut status, &counters);
        if status != self.deployment["status"] {
            self.plan.writes.push(Write::Status { target: Target::from_json(DEPLOYMENT, self.deployment), status });
        }
        self.plan
    }
}
