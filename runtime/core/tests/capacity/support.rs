//! Helpers for nodes with limited resources and pods with requests.

use husk_core::Input;
use husk_core::admission::NodeState;
use husk_core::node::NodeConfig;
use husk_core::quantity::Quantity;
use husk_core::spec::RestartPolicy::Always;
use husk_core::spec::{ContainerSpec, PodMeta, PodSpec, ResourceList, Resources};

use crate::world::{World, container, meta, pod};

pub(crate) fn amounts(list: &[(&str, &str)]) -> ResourceList {
    list.iter().map(|(name, amount)| ((*name).into(), Quantity::parse(amount).expect("an amount"))).collect()
}

pub(crate) fn requesting(name: &str, requests: &[(&str, &str)]) -> ContainerSpec {
    let resources = Resources { requests: amounts(requests), ..Resources::default() };
    ContainerSpec { resources, ..container(name) }
}

/// Returns a pod with one container, `a0`, that has these requests.
pub(crate) fn pod_requesting(requests: &[(&str, &str)]) -> PodSpec {
    pod(Always, vec![], vec![requesting("a0", requests)])
}

pub(crate) fn with_priority(priority: i32, spec: PodSpec) -> PodSpec {
    PodSpec { priority: Some(priority), ..spec }
}

/// Sets the limits equal to the requests, which makes a pod with CPU and memory requests `Guaranteed`.
pub(crate) fn limited(mut spec: PodSpec) -> PodSpec {
    for container in &mut spec.containers {
        container.resources.limits = container.resources.requests.clone();
    }
    spec
}

pub(crate) fn node(allocatable: &[(&str, &str)]) -> NodeState {
    let labels = [("zone".to_owned(), "a".to_owned())].into();
    NodeState { allocatable: Some(amounts(allocatable)), labels, os: "linux".into(), ..NodeState::default() }
}

pub(crate) fn set_node_state(world: &mut World, state: NodeState) {
    world.input(Input::NodeChanged { state: Box::new(state) });
}

/// Returns a world without pods whose node has these allocatable resources.
pub(crate) fn world_with(allocatable: &[(&str, &str)]) -> World {
    let mut world = World::empty(NodeConfig::default(), &[]);
    set_node_state(&mut world, node(allocatable));
    world
}

pub(crate) fn static_meta(name: &str, uid: &str) -> PodMeta {
    PodMeta { is_static: true, ..meta(name, uid) }
}

/// Returns the reason and message of `PodScheduled` if it is False.
pub(crate) fn unscheduled_reason(world: &World, uid: &str) -> Option<(String, String)> {
    let scheduled = world.condition_of(uid, "PodScheduled").expect("every pod has PodScheduled");
    let is_pending = scheduled.status == husk_core::status::ConditionStatus::False;
    is_pending.then(|| (scheduled.reason.to_string(), scheduled.message))
}

pub(crate) fn pending_message(world: &World, uid: &str) -> String {
    unscheduled_reason(world, uid).unwrap_or_else(|| panic!("{uid} is scheduled")).1
}
