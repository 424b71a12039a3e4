//! Init containers and sidecars (INIT-01, INIT-02, SIDE-01, SIDE-02).

use alloc::format;
use alloc::string::String;

use super::{ContainerToKill, PodActions, PodView, any_regular_container_active, resize};
use crate::restart;
use crate::runtime::{Instance, InstanceState, StopReason, Verdict};
use crate::spec::{ContainerKind, ContainerSpec};

/// The effect of one init container's state on the containers after it.
enum Step {
    /// The next container cannot start yet.
    Stay,
    /// The container has completed (or started, for a sidecar), so the next one can start.
    Next,
    /// The pod has failed.
    Fail,
}

/// Computes the actions for init containers. Returns true if app containers may run.
///
/// Iterates backwards from the last container, because instances of completed init containers may have been removed.
pub(super) fn compute(view: PodView<'_>, actions: &mut PodActions) -> bool {
    let containers = &view.spec.init_containers;
    if containers.is_empty() {
        return true;
    }
    let mut initialized = any_regular_container_active(view.spec, view.runtime);
    // True once a later container is known to have been started. Only sidecars need handling after that.
    let mut later_started = initialized;
    let mut start = alloc::vec::Vec::new();
    let instances = view.runtime.by_name();
    for (index, container) in containers.iter().enumerate().rev() {
        let Some(instance) = instances.first(&container.name) else {
            if later_started && container.is_sidecar() {
                start.push(index);
            }
            continue;
        };
        if later_started && !container.is_sidecar() {
            continue;
        }
        match evaluate(view, index, container, instance, actions, &mut start) {
            Step::Stay => {}
            Step::Next if index + 1 == containers.len() => initialized = true,
            Step::Next if !later_started => start.push(index + 1),
            Step::Next => {}
            Step::Fail => {
                actions.kill_pod = true;
                actions.init_containers_to_start.clear();
                return false;
            }
        }
        later_started = true;
    }
    if !later_started {
        start.push(0);
    }
    start.sort_unstable();
    actions.init_containers_to_start = start;
    initialized
}

/// Returns true if any app container has an instance.
pub(super) fn any_regular_container_created(view: PodView<'_>) -> bool {
    let instances = view.runtime.by_name();
    view.spec.containers.iter().any(|c| instances.first(&c.name).is_some())
}

/// Queues the start or stop that one init container needs, and returns whether the next container can start.
fn evaluate(
    view: PodView<'_>,
    index: usize,
    container: &ContainerSpec,
    instance: &Instance,
    actions: &mut PodActions,
    start: &mut alloc::vec::Vec<usize>,
) -> Step {
    let policy = view.spec.restart_policy;
    match (instance.state, container.is_sidecar()) {
        (InstanceState::Created, _) | (InstanceState::Exited, true) => {
            // Created but not started means that the runtime failed partway. An exited sidecar is always restarted.
            start.push(index);
            Step::Stay
        }
        (InstanceState::Running, false) => {
            apply_resize(view, index, container, actions, start);
            Step::Stay
        }
        (InstanceState::Running, true) => evaluate_running_sidecar(view, index, container, instance, actions, start),
        (InstanceState::Exited, false) if instance.exit_code == 0 && instance.stopped_for.is_none() => Step::Next,
        (InstanceState::Exited, false) => {
            if view.deleting || !restart::should_restart_exited(container, policy, instance) {
                return Step::Fail;
            }
            start.push(index);
            Step::Stay
        }
        (InstanceState::Unknown, is_sidecar) => {
            if !is_sidecar && !restart::should_restart_on_failure(container, policy) {
                return Step::Fail;
            }
            kill(index, StopReason::Unknown, unknown_message(), actions);
            start.push(index);
            Step::Stay
        }
    }
}

fn evaluate_running_sidecar(
    view: PodView<'_>,
    index: usize,
    container: &ContainerSpec,
    instance: &Instance,
    actions: &mut PodActions,
    start: &mut alloc::vec::Vec<usize>,
) -> Step {
    let name = &container.name;
    let mut restart = |reason, message| {
        kill(index, reason, message, actions);
        start.push(index);
    };
    if container.startup_probe.is_some() {
        match instance.verdicts.startup {
            Some(Verdict::Success) => {}
            Some(Verdict::Failure) => {
                restart(StopReason::StartupProbe, format!("Init container {name} failed startup probe"));
                return Step::Stay;
            }
            Some(Verdict::Unknown) | None => {
                apply_resize(view, index, container, actions, start);
                return Step::Stay;
            }
        }
    }
    if instance.changed {
        restart(StopReason::Changed, format!("Init container {name} definition changed"));
    } else if container.liveness_probe.is_some() && instance.verdicts.liveness == Some(Verdict::Failure) {
        restart(StopReason::LivenessProbe, format!("Init container {name} failed liveness probe"));
    } else {
        apply_resize(view, index, container, actions, start);
    }
    Step::Next
}

/// Queues the update or restart that gives a running container its allocated resources (RES-11).
fn apply_resize(
    view: PodView<'_>,
    index: usize,
    container: &ContainerSpec,
    actions: &mut PodActions,
    start: &mut alloc::vec::Vec<usize>,
) {
    if !resize::keep(view, ContainerKind::Init, index, container, actions) {
        start.push(index);
    }
}

fn kill(index: usize, reason: StopReason, message: String, actions: &mut PodActions) {
    actions.containers_to_kill.push(ContainerToKill { kind: ContainerKind::Init, index, reason, message });
}

fn unknown_message() -> String {
    String::from("Init container is in \"unknown\" state, try killing it before restart")
}
