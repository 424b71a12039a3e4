//! Work that the node interrupts is a disruption, and never a success (TERM-10, TERM-11).

use husk_core::spec::RestartPolicy;
use husk_core::status::{Phase, PodStatus};
use husk_core::{Instant, reasons};

use super::model::{PodModel, Role};
use super::rule;
use crate::broken::Violation;

impl PodModel {
    /// Checks the status of a pod whose init or app containers were interrupted and have not run since.
    pub(super) fn check_interruptions(&self, now: Instant, status: &PodStatus) -> Result<(), Violation> {
        let uid = &self.uid;
        let has_other_cause = self.deletion_requested || !status.reason.is_empty();

        for container in self.containers.iter().filter(|it| it.interrupted && matches!(it.role, Role::Init | Role::App))
        {
            let name = &*container.name;
            let has_initialized = status.init_container_statuses.iter().any(|it| it.name == name && it.ready);
            let has_succeeded = status.phase == Phase::Succeeded || has_initialized;
            rule!(!has_succeeded, now, "interrupted work is never a success", "{name} of {uid}");

            // A container that may run again is not the cause of a failure.
            let is_final = container.policy.unwrap_or(self.policy) == RestartPolicy::Never && container.rule_count == 0;
            let is_cause = status.phase == Phase::Failed && is_final && !has_other_cause;
            rule!(
                !is_cause || self.is_true(reasons::DISRUPTION_TARGET),
                now,
                "an interruption that fails a pod is a disruption",
                "{name} of {uid}"
            );
        }
        Ok(())
    }
}
