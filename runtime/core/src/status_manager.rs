//! Merges a new status into the published one, and finalizes the status of a terminated pod (PHASE-08, COND-02).

use alloc::borrow::Cow;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use crate::api_status;
use crate::conditions;
use crate::reasons;
use crate::restart;
use crate::spec::{ContainerSpec, PodMeta, PodSpec, RestartPolicy};
use crate::status::{Condition, ConditionStatus, ContainerState, ContainerStatus, Phase, PodStatus, Terminated};
use crate::time::Instant;

/// Merges `new` over `old` and returns the status to publish.
///
/// * Conditions that the node owns come from `new`. All others are kept from `old`.
/// * A terminal phase is withheld, with its reason and message, while containers could still run (PHASE-08).
/// * `DisruptionTarget` is published together with the terminal phase.
/// * `lastTransitionTime` changes only when a condition's status changes (COND-02).
pub fn merge(old: &PodStatus, mut new: PodStatus, could_have_running_containers: bool, now: Instant) -> PodStatus {
    let becomes_terminal = !old.phase.is_terminal() && new.phase.is_terminal();
    let mut published = Vec::with_capacity(old.conditions.len().max(new.conditions.len()) + 1);
    published.extend(old.conditions.iter().filter(|c| !reasons::is_owned_by_node(&c.kind)).cloned());
    for condition in core::mem::take(&mut new.conditions) {
        let should_publish = reasons::is_owned_by_node(&condition.kind)
            || (reasons::is_shared_by_node(&condition.kind) && becomes_terminal && !could_have_running_containers);
        if should_publish {
            replace_or_append(&mut published, condition);
        }
    }
    new.conditions = published;

    if becomes_terminal && could_have_running_containers {
        new.phase = old.phase;
        new.reason = old.reason.clone();
        new.message = old.message.clone();
    }
    withdraw_readiness(&mut new);
    set_transition_times(&old.conditions, &mut new.conditions, now);
    new
}

/// Finalizes the status of a pod in which no container runs or will run again.
///
/// Containers that are not known to have terminated are reported as lost. This excludes those that were never started:
/// the app containers of a pod that did not finish initializing, and init containers that were not reached.
pub fn terminate(meta: &PodMeta, spec: &PodSpec, status: &mut PodStatus) {
    if has_been_initialized(spec, status) {
        status.container_statuses.iter_mut().for_each(mark_lost);
    }
    let last_reached = status.init_container_statuses.iter().rposition(has_left_waiting);
    // The first init container always counts as reached.
    let reached = last_reached.map_or(1, |last| last + 1);
    status.init_container_statuses.iter_mut().take(reached).for_each(mark_lost);

    if !meta.is_static && !status.phase.is_terminal() {
        status.phase = Phase::Failed;
    }
}

/// Checks that no permanently terminated container becomes non-terminated between `old` and `new`.
///
/// # Errors
/// Returns the container that would run again in violation of its restart policy.
pub fn check_transition(spec: &PodSpec, old: &PodStatus, new: &PodStatus) -> Result<(), IllegalTransition> {
    if spec.restart_policy == RestartPolicy::Always || conditions::has_restart_all_rule(spec) {
        return Ok(());
    }
    let apps = (false, &spec.containers, &old.container_statuses, &new.container_statuses);
    let inits = (true, &spec.init_containers, &old.init_container_statuses, &new.init_container_statuses);
    for (init, specs, old, new) in [apps, inits] {
        let revived = old.iter().find(|old_status| {
            let new_status = new.iter().find(|new_status| new_status.name == old_status.name);
            let was_final = terminated_state(old_status).is_some_and(|end| is_final(spec, specs, old_status, end));
            was_final && new_status.is_some_and(|new_status| terminated_state(new_status).is_none())
        });
        if let Some(status) = revived {
            return Err(IllegalTransition { container: status.name.clone(), init });
        }
    }
    Ok(())
}

/// The error for a permanently terminated container that is reported as non-terminated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IllegalTransition {
    /// Name of the container.
    pub container: String,
    /// Whether it is an init container.
    pub init: bool,
}

impl fmt::Display for IllegalTransition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.init { "init container" } else { "container" };
        write!(f, "terminated {kind} {} attempted illegal transition to non-terminated state", self.container)
    }
}

impl core::error::Error for IllegalTransition {}

fn replace_or_append(conditions: &mut Vec<Condition>, condition: Condition) {
    match conditions.iter_mut().find(|c| c.kind == condition.kind) {
        Some(present) => *present = condition,
        None => conditions.push(condition),
    }
}

/// Clears the readiness of a pod in a terminal phase, even if its probes still report success.
fn withdraw_readiness(status: &mut PodStatus) {
    let Some(reason) = conditions::terminal_reason(status.phase) else { return };
    let claims_ready =
        [reasons::READY, reasons::CONTAINERS_READY].iter().any(|kind| conditions::is_true(&status.conditions, kind));
    if !claims_ready {
        return;
    }
    let observed_generation = status.observed_generation;
    for kind in [reasons::CONTAINERS_READY, reasons::READY] {
        replace_or_append(
            &mut status.conditions,
            Condition {
                kind: Cow::Borrowed(kind),
                status: ConditionStatus::False,
                reason: Cow::Borrowed(reason),
                message: String::new(),
                last_transition_time: None,
                observed_generation,
            },
        );
    }
}

fn set_transition_times(old: &[Condition], new: &mut [Condition], now: Instant) {
    for condition in new {
        let before = conditions::find(old, &condition.kind).filter(|before| before.status == condition.status);
        condition.last_transition_time = before.and_then(|before| before.last_transition_time).or(Some(now));
    }
}

/// Returns true if any app container has been started or could have been.
fn has_been_initialized(spec: &PodSpec, status: &PodStatus) -> bool {
    if spec.init_containers.is_empty() || status.container_statuses.iter().any(has_left_waiting) {
        return true;
    }
    let Some(last) = status.init_container_statuses.last() else { return false };
    match spec.init_containers.iter().find(|c| c.name == last.name) {
        Some(container) if container.is_sidecar() => {
            matches!(last.state, ContainerState::Running { .. }) && last.started
        }
        Some(_) => terminated_state(last).into_iter().chain(&last.last_state).any(Terminated::is_success),
        None => false,
    }
}

fn has_left_waiting(status: &ContainerStatus) -> bool {
    !matches!(status.state, ContainerState::Waiting { .. }) || status.last_state.is_some()
}

fn mark_lost(status: &mut ContainerStatus) {
    if terminated_state(status).is_none() {
        status.state = ContainerState::Terminated(api_status::lost(reasons::LOST_AT_TERMINATION));
    }
}

fn is_final(spec: &PodSpec, specs: &[ContainerSpec], status: &ContainerStatus, end: &Terminated) -> bool {
    // As upstream, under pod policy `OnFailure` a failed container may restart regardless of its own policy.
    if spec.restart_policy == RestartPolicy::OnFailure && end.exit_code != 0 {
        return false;
    }
    let container = specs.iter().find(|c| c.name == status.name);
    container.is_none_or(|c| !restart::should_restart_after_exit(c, spec.restart_policy, end.exit_code))
}

fn terminated_state(status: &ContainerStatus) -> Option<&Terminated> {
    match &status.state {
        ContainerState::Terminated(end) => Some(end),
        ContainerState::Waiting { .. } | ContainerState::Running { .. } => None,
    }
}
