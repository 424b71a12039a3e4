//! Restart policies and restart rules (RESTART-01, RESTART-07, RESTART-08).

use crate::reasons;
use crate::runtime::{Instance, InstanceState, StopReason};
use crate::spec::{ContainerSpec, ExitCodeOperator, RestartAction, RestartPolicy, RestartRule};

/// Returns the container's own restart policy, or the pod's if it has none (RESTART-07).
pub fn effective_policy(container: &ContainerSpec, pod: RestartPolicy) -> RestartPolicy {
    container.restart_policy.unwrap_or(pod)
}

/// Returns the first rule that matches an exit code. Rules apply only if the container has its own restart policy
/// (RESTART-08).
pub fn matching_rule(container: &ContainerSpec, exit_code: i32) -> Option<&RestartRule> {
    container.restart_policy?;
    container.restart_policy_rules.iter().find(|rule| {
        let listed = rule.values.contains(&exit_code);
        match rule.operator {
            ExitCodeOperator::In => listed,
            ExitCodeOperator::NotIn => !listed,
        }
    })
}

/// Returns true if the exit code triggers a restart of all containers of the pod (RESTART-09).
pub fn asks_to_restart_all(container: &ContainerSpec, exit_code: i32) -> bool {
    matching_rule(container, exit_code).is_some_and(|rule| rule.action == RestartAction::RestartAllContainers)
}

/// Returns true if a container restarts after this exit code. Rules take precedence over the effective policy.
pub fn should_restart_after_exit(container: &ContainerSpec, pod: RestartPolicy, exit_code: i32) -> bool {
    if matching_rule(container, exit_code).is_some() {
        return true;
    }
    match effective_policy(container, pod) {
        RestartPolicy::Always => true,
        RestartPolicy::OnFailure => exit_code != 0,
        RestartPolicy::Never => false,
    }
}

/// Returns true if a container restarts after the node stopped it for a failure. Rules are not consulted.
pub fn should_restart_on_failure(container: &ContainerSpec, pod: RestartPolicy) -> bool {
    effective_policy(container, pod) != RestartPolicy::Never
}

/// Returns true if the container is not started again after it was lost with the agent or the node (TERM-11).
pub(crate) fn runs_at_most_once(container: &ContainerSpec, pod: RestartPolicy) -> bool {
    !should_restart_after_exit(container, pod, reasons::EXIT_CODE_UNKNOWN)
}

/// Returns true if a container should be started, given its newest instance.
///
/// Unless a rule matches its exit code, an instance that was stopped by a probe, a hook or an agent restart counts as
/// failed (RESTART-10, TERM-11). An instance that was stopped because its definition changed is replaced under every
/// policy (POD-08).
pub fn should_start(container: &ContainerSpec, pod: RestartPolicy, deleting: bool, newest: Option<&Instance>) -> bool {
    if deleting {
        return false;
    }
    let Some(instance) = newest else { return true };
    match instance.state {
        InstanceState::Running => false,
        InstanceState::Unknown | InstanceState::Created => true,
        InstanceState::Exited => should_restart_exited(container, pod, instance),
    }
}

/// Returns true if a container restarts after the given exited instance.
pub fn should_restart_exited(container: &ContainerSpec, pod: RestartPolicy, exited: &Instance) -> bool {
    match exited.stopped_for {
        Some(StopReason::Changed | StopReason::Resize | StopReason::RestartAllContainers) => true,
        Some(
            StopReason::LivenessProbe | StopReason::StartupProbe | StopReason::PostStartHook | StopReason::Interrupted,
        ) => {
            // The instance has an exit code, so its rules are checked first (RESTART-08).
            matching_rule(container, exited.exit_code).is_some() || should_restart_on_failure(container, pod)
        }
        Some(StopReason::PodEnds | StopReason::Unknown) | None => {
            should_restart_after_exit(container, pod, exited.exit_code)
        }
    }
}
