//! The `RestartAllContainers` action (RESTART-09).

use alloc::vec::Vec;

use super::{ContainerToReset, PodView};
use crate::restart;
use crate::runtime::{Instance, InstanceState, RuntimeStatus};
use crate::spec::{ContainerSpec, PodSpec};
use crate::status::{Condition, ConditionStatus, ContainerState, PodStatus};

const ALL_CONTAINERS_RESTARTING: &str = "AllContainersRestarting";

/// Returns true if all containers are to be restarted: either the status shows a restart in progress, or the runtime or
/// the status reports an exit code that matches a `RestartAllContainers` rule.
pub fn wanted(spec: &PodSpec, runtime: &RuntimeStatus, status: &PodStatus) -> bool {
    let in_progress = |condition: &Condition| {
        condition.kind == ALL_CONTAINERS_RESTARTING && condition.status == ConditionStatus::True
    };
    let instances = runtime.by_name();
    let triggered_in_status = |container: &ContainerSpec| {
        if !instances.first(&container.name).is_some_and(has_ended) {
            return false;
        }
        let statuses = status.init_container_statuses.iter().chain(&status.container_statuses);
        let mut matching = statuses.filter(|container_status| container_status.name == container.name);
        matching.any(|container_status| match &container_status.state {
            ContainerState::Terminated(end) => restart::asks_to_restart_all(container, end.exit_code),
            ContainerState::Waiting { .. } | ContainerState::Running { .. } => false,
        })
    };
    status.conditions.iter().any(in_progress)
        || find_trigger(spec, runtime).is_some()
        || possible_triggers(spec).any(triggered_in_status)
}

/// Returns the container whose exit triggers a restart of all containers, and its exit code.
pub(crate) fn find_trigger<'a>(spec: &'a PodSpec, runtime: &RuntimeStatus) -> Option<(&'a ContainerSpec, i32)> {
    let instances = runtime.by_name();
    possible_triggers(spec).find_map(|container| {
        let newest = instances.first(&container.name)?;
        let triggers = has_ended(newest) && restart::asks_to_restart_all(container, newest.exit_code);
        triggers.then_some((container, newest.exit_code))
    })
}

/// Returns true if no init or app container has an instance left.
pub fn cleaned_up(spec: &PodSpec, runtime: &RuntimeStatus) -> bool {
    let instances = runtime.by_name();
    restarted_containers(spec).all(|c| instances.first(&c.name).is_none())
}

/// Returns the instances to remove: app containers first, then init containers. Ephemeral containers are kept.
/// Instances that triggered the restart come last, so that the trigger is not lost if the node stops partway.
pub(super) fn reset_list(view: PodView<'_>) -> Vec<ContainerToReset> {
    let containers = view.spec.containers.iter().chain(&view.spec.init_containers);
    let instances = containers.flat_map(|container| {
        let instances = view.runtime.instances_of(&container.name).enumerate();
        instances.map(move |(instance, found)| (container, instance, found))
    });
    let is_trigger = |container: &ContainerSpec, found: &Instance| {
        has_ended(found) && restart::asks_to_restart_all(container, found.exit_code)
    };
    let (triggers, others): (Vec<_>, Vec<_>) =
        instances.partition(|(container, _, found)| is_trigger(container, found));
    let reset = |(container, instance, found): (&ContainerSpec, usize, &Instance)| ContainerToReset {
        name: container.name.clone(),
        instance,
        kill: found.state != InstanceState::Exited,
    };
    others.into_iter().chain(triggers).map(reset).collect()
}

fn has_ended(instance: &Instance) -> bool {
    instance.state == InstanceState::Exited
}

fn possible_triggers(spec: &PodSpec) -> impl Iterator<Item = &ContainerSpec> {
    restarted_containers(spec).filter(|container| !container.restart_policy_rules.is_empty())
}

fn restarted_containers(spec: &PodSpec) -> impl Iterator<Item = &ContainerSpec> {
    spec.init_containers.iter().chain(&spec.containers)
}
