//! Computes the actions for one pod sync: the containers to start, stop and reset.
//!
//! The computation is level-triggered, like upstream's `computePodActions`. It depends only on the current state, so a
//! missed event cannot leave a pod stuck.

mod init;
mod resize;
mod restart_all;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

pub use resize::{Actuated, ResizeUpdates};
pub use restart_all::{cleaned_up, wanted as restart_all_wanted};

use crate::restart;
use crate::runtime::{Instance, InstanceState, RuntimeStatus, StopReason, Verdict};
use crate::spec::{ContainerKind, ContainerSpec, PodSpec, Resources, RestartPolicy};

/// The pod state from which actions are computed.
#[derive(Clone, Copy, Debug)]
pub struct PodView<'a> {
    /// Desired state of the pod.
    pub spec: &'a PodSpec,
    /// Whether `deletionTimestamp` is set.
    pub deleting: bool,
    /// Whether all containers are to be restarted in place (RESTART-09).
    pub restart_all: bool,
    /// State reported by the runtime.
    pub runtime: &'a RuntimeStatus,
    /// Resources last applied per container, where resizing in place is possible.
    pub actuated: Option<&'a BTreeMap<String, Resources>>,
}

/// The actions for one pod sync. Containers to start are given as indexes into the corresponding list of the pod spec.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodActions {
    /// Whether to stop all running containers, because the pod has finished or lost its sandbox.
    pub kill_pod: bool,
    /// Whether to create a sandbox, with attempt number `attempt`.
    pub create_sandbox: bool,
    /// Attempt number of the sandbox.
    pub attempt: u32,
    /// Init containers to start, in order.
    pub init_containers_to_start: Vec<usize>,
    /// App containers to start, in order.
    pub containers_to_start: Vec<usize>,
    /// Ephemeral containers to start, in order.
    pub ephemeral_containers_to_start: Vec<usize>,
    /// Running instances to stop.
    pub containers_to_kill: Vec<ContainerToKill>,
    /// Instances to remove, in order, for a restart in place.
    pub containers_to_reset: Vec<ContainerToReset>,
    /// In-place resource updates, in order.
    pub updates: ResizeUpdates,
}

/// A running instance that has to be stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerToKill {
    /// The list of the pod spec that holds the container.
    pub kind: ContainerKind,
    /// Index into that list.
    pub index: usize,
    /// Reason for the stop.
    pub reason: StopReason,
    /// Human-readable message.
    pub message: String,
}

/// An instance that has to be removed for a restart in place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerToReset {
    /// Name of the container.
    pub name: String,
    /// Index of the instance, counted from the newest.
    pub instance: usize,
    /// Whether the instance must be stopped first.
    pub kill: bool,
}

/// Computes the actions for one pod sync.
pub fn compute(view: PodView<'_>) -> PodActions {
    let mut actions = PodActions::default();
    let changed = sandbox_changed(view, &mut actions);
    if view.restart_all {
        actions.containers_to_reset = restart_all::reset_list(view);
        return actions;
    }
    if changed {
        with_new_sandbox(view, &mut actions);
        return actions;
    }
    let instances = view.runtime.by_name();
    for (index, container) in view.spec.ephemeral_containers.iter().enumerate() {
        if instances.first(&container.name).is_none() {
            actions.ephemeral_containers_to_start.push(index);
        }
    }
    let initialized = init::compute(view, &mut actions);
    if actions.kill_pod || !initialized {
        return actions;
    }
    let mut kept = 0;
    for (index, container) in view.spec.containers.iter().enumerate() {
        match instances.first(&container.name) {
            Some(instance) if instance.state == InstanceState::Running => {
                kept += usize::from(keep_running(view, index, container, instance, &mut actions));
            }
            newest => start_if_wanted(view, index, container, newest, &mut actions),
        }
    }
    if kept == 0 && actions.containers_to_start.is_empty() {
        actions.kill_pod = true;
        // Sidecars must not keep a finished pod alive (SIDE-06).
        actions.init_containers_to_start.clear();
    }
    actions
}

/// Returns true if any regular container has a created or running instance, which implies that initialization is
/// complete.
pub fn any_regular_container_active(spec: &PodSpec, runtime: &RuntimeStatus) -> bool {
    let active = |instance: &Instance| matches!(instance.state, InstanceState::Created | InstanceState::Running);
    let instances = runtime.by_name();
    spec.containers.iter().filter_map(|container| instances.first(&container.name)).any(active)
}

/// Returns true if a new sandbox is needed: there is none, the newest is not usable, or more than one is ready.
fn sandbox_changed(view: PodView<'_>, actions: &mut PodActions) -> bool {
    let sandboxes = &view.runtime.sandboxes;
    let Some(newest) = sandboxes.first() else {
        return request_new_sandbox(actions, 0);
    };
    let ready = sandboxes.iter().filter(|s| s.ready).count();
    let wrong_network = newest.host_network != view.spec.host_network;
    let no_address = !view.spec.host_network && !newest.has_ip;
    if ready > 1 || !newest.ready || wrong_network || no_address {
        return request_new_sandbox(actions, newest.attempt.wrapping_add(1));
    }
    actions.attempt = newest.attempt;
    false
}

fn request_new_sandbox(actions: &mut PodActions, attempt: u32) -> bool {
    actions.kill_pod = true;
    actions.create_sandbox = true;
    actions.attempt = attempt;
    true
}

/// Selects the containers to start in a new sandbox. Cancels the sandbox if no container would run in it.
fn with_new_sandbox(view: PodView<'_>, actions: &mut PodActions) {
    let spec = view.spec;
    let ran_before = actions.attempt != 0 && !view.runtime.instances.is_empty();
    if spec.restart_policy == RestartPolicy::Never && ran_before {
        actions.create_sandbox = false;
        return;
    }
    let instances = view.runtime.by_name();
    let to_start: Vec<usize> = (0..spec.containers.len())
        .filter(|&index| {
            let container = &spec.containers[index];
            let policy = restart::effective_policy(container, spec.restart_policy);
            policy != RestartPolicy::OnFailure || !succeeded(instances.first(&container.name))
        })
        .collect();
    if to_start.is_empty() && init::any_regular_container_created(view) {
        actions.create_sandbox = false;
        return;
    }
    if spec.init_containers.is_empty() {
        actions.containers_to_start = to_start;
    } else {
        actions.init_containers_to_start.push(0);
    }
}

/// Returns true if the container completed by itself. Exit code 0 after a stop signal from the node is not a
/// completion.
fn succeeded(newest: Option<&Instance>) -> bool {
    newest.is_some_and(|i| i.state == InstanceState::Exited && i.exit_code == 0 && i.stopped_for.is_none())
}

fn start_if_wanted(
    view: PodView<'_>,
    index: usize,
    container: &ContainerSpec,
    newest: Option<&Instance>,
    actions: &mut PodActions,
) {
    if !restart::should_start(container, view.spec.restart_policy, view.deleting, newest) {
        return;
    }
    actions.containers_to_start.push(index);
    if newest.is_some_and(|i| i.state == InstanceState::Unknown) {
        // The container may still be running, so kill it first.
        actions.containers_to_kill.push(ContainerToKill {
            kind: ContainerKind::App,
            index,
            reason: StopReason::Unknown,
            message: String::from("Container is in \"unknown\" state, try killing it before restart"),
        });
    }
}

/// Keeps a running container, or stops it and possibly restarts it. Returns true if it is kept.
fn keep_running(
    view: PodView<'_>,
    index: usize,
    container: &ContainerSpec,
    instance: &Instance,
    actions: &mut PodActions,
) -> bool {
    let name = &container.name;
    let (reason, mut message) = if instance.changed {
        (StopReason::Changed, format!("Container {name} definition changed"))
    } else if instance.verdicts.liveness == Some(Verdict::Failure) {
        (StopReason::LivenessProbe, format!("Container {name} failed liveness probe"))
    } else if instance.verdicts.startup == Some(Verdict::Failure) {
        (StopReason::StartupProbe, format!("Container {name} failed startup probe"))
    } else {
        let keep = resize::keep(view, ContainerKind::App, index, container, actions);
        if !keep {
            actions.containers_to_start.push(index);
        }
        return keep;
    };
    let restart =
        reason == StopReason::Changed || restart::should_restart_on_failure(container, view.spec.restart_policy);
    if restart {
        message.push_str(", will be restarted");
        actions.containers_to_start.push(index);
    }
    actions.containers_to_kill.push(ContainerToKill { kind: ContainerKind::App, index, reason, message });
    false
}
