//! In-place resize of a running pod (RES-11, COND-07).

use husk_core::Action;
use husk_core::actions::{PodView, compute};
use husk_core::admission::NodeState;
use husk_core::runtime::{Instance, InstanceState, RuntimeStatus, Sandbox};
use husk_core::spec::{ContainerSpec, Handler, PodMeta, PodSpec, Probe, ResizeRestartPolicy, Resources};
use husk_core::status::{Condition, Phase};

use crate::capacity::support::{
    amounts, limited, node, pod_requesting, set_node_state, static_meta, unscheduled_reason, with_priority, world_with,
};
use crate::world::{World, container, exits, meta, probe, sidecar};

fn updates(world: &World) -> Vec<Resources> {
    let resources = world.actions.iter().filter_map(|(_, action)| match action {
        Action::UpdateResources { resources, .. } => Some(resources.clone()),
        _ => None,
    });
    resources.collect()
}

fn cpu(resources: &Resources) -> String {
    resources.requests["cpu"].to_string()
}

fn requesting_cpu(amount: &str) -> PodSpec {
    pod_requesting(&[("cpu", amount)])
}

fn resize(world: &mut World, uid: &str, generation: i64, spec: PodSpec) {
    let name = world.node.meta(&uid.into()).expect("the pod exists").name.clone();
    world.apply_as(PodMeta { generation, ..meta(&name, uid) }, spec);
}

fn pending(world: &World, uid: &str) -> Option<(String, String)> {
    world.condition_of(uid, "PodResizePending").map(|c: Condition| (c.reason.to_string(), c.message))
}

fn in_progress(world: &World) -> Option<(String, String)> {
    world.condition_of("u1", "PodResizeInProgress").map(|c: Condition| (c.reason.to_string(), c.message))
}

// spec: RES-11, COND-07
#[test]
fn running_container_is_resized_without_restart() {
    let mut world = world_with(&[("cpu", "1")]);
    world.apply("p", "u1", requesting_cpu("200m"));
    world.run_until(10.0);
    assert_eq!(world.container("a0").allocated_resources, amounts(&[("cpu", "200m")]));
    resize(&mut world, "u1", 2, requesting_cpu("500m"));
    assert_eq!(in_progress(&world), Some((String::new(), String::new())));
    let status = world.container("a0");
    assert_eq!(status.allocated_resources, amounts(&[("cpu", "500m")]));
    assert_eq!(status.resources.as_ref().map(cpu).as_deref(), Some("200m"), "not applied yet");
    assert_eq!(world.status().observed_generation, 1, "not acted on yet");
    world.run_until(11.0);
    assert_eq!(updates(&world).iter().map(cpu).collect::<Vec<_>>(), ["500m"]);
    assert_eq!((in_progress(&world), pending(&world, "u1")), (None, None));
    assert_eq!(world.container("a0").resources.as_ref().map(cpu).as_deref(), Some("500m"));
    assert_eq!((world.status().observed_generation, world.container("a0").restart_count), (2, 0));
    assert_eq!(world.node.used()["cpu"].to_string(), "500m");
    assert_eq!((world.events("ResizeStarted").len(), world.events("ResizeCompleted").len()), (1, 1));
}

// spec: RES-11
#[test]
fn container_that_blocks_initialization_is_resized() {
    let late = Probe { initial_delay_seconds: 100, ..probe(Handler::Exec) };
    for init in [container("i0"), ContainerSpec { startup_probe: Some(late), ..sidecar("i0") }] {
        let spec = |amount| {
            let resources = Resources { requests: amounts(&[("cpu", amount)]), ..Resources::default() };
            PodSpec { init_containers: vec![ContainerSpec { resources, ..init.clone() }], ..requesting_cpu("100m") }
        };
        let mut world = world_with(&[("cpu", "1")]);
        world.apply("p", "u1", spec("200m"));
        world.run_until(10.0);

        resize(&mut world, "u1", 2, spec("500m"));
        world.run_until(11.0);

        assert_eq!(world.container("i0").resources.as_ref().map(cpu).as_deref(), Some("500m"));
        assert_eq!((in_progress(&world), world.phase()), (None, Phase::Pending));
        assert_eq!(world.starts("i0"), [0.0]);
    }
}

// spec: RES-11
#[test]
fn restart_container_policy_restarts_on_resize() {
    let mut spec = requesting_cpu("200m");
    spec.containers[0].resize_policy.insert("cpu".into(), ResizeRestartPolicy::RestartContainer);
    let mut world = world_with(&[("cpu", "1")]);
    world.apply("p", "u1", spec.clone());
    world.run_until(10.0);
    spec.containers[0].resources.requests = amounts(&[("cpu", "300m")]);
    resize(&mut world, "u1", 2, spec);
    assert_eq!(in_progress(&world), Some((String::new(), String::new())));
    world.run_until(30.0);
    assert_eq!(world.events("Killing"), ["Container a0 resize requires restart"]);
    assert_eq!(world.container("a0").restart_count, 1);
    assert_eq!(world.container("a0").resources.as_ref().map(cpu).as_deref(), Some("300m"));
    assert!(updates(&world).is_empty() && in_progress(&world).is_none());
}

// spec: COND-07
#[test]
fn resize_above_capacity_is_infeasible() {
    let mut world = world_with(&[("cpu", "1"), ("memory", "1Gi")]);
    world.apply("p", "u1", requesting_cpu("200m"));
    world.apply_as(static_meta("q", "u2"), requesting_cpu("100m"));
    world.run_until(10.0);
    resize(&mut world, "u1", 2, requesting_cpu("5"));
    let message = "Node didn't have enough capacity: cpu, requested: 5000, capacity: 1000";
    assert_eq!(pending(&world, "u1"), Some(("Infeasible".into(), message.into())));
    assert_eq!(world.condition("PodResizePending").observed_generation, 2);
    world.apply_as(PodMeta { generation: 2, ..static_meta("q", "u2") }, requesting_cpu("50m"));
    let message = "In-place resize of static-pods is not supported";
    assert_eq!(pending(&world, "u2"), Some(("Infeasible".into(), message.into())));
    set_node_state(&mut world, NodeState { allocatable: None, ..node(&[]) });
    world.run_until(100.0);
    assert!(pending(&world, "u1").is_some() && updates(&world).is_empty(), "it isn't tried again");
    resize(&mut world, "u1", 3, requesting_cpu("200m"));
    assert_eq!(pending(&world, "u1"), None, "the resize was reverted");
}

// spec: COND-07, RES-11
#[test]
fn deferred_resize_is_retried_when_resources_are_freed() {
    let mut world = world_with(&[("cpu", "1")]);
    world.apply("p", "u1", requesting_cpu("200m"));
    world.apply("q", "u2", requesting_cpu("700m"));
    world.run_until(10.0);
    resize(&mut world, "u1", 2, requesting_cpu("400m"));
    let message = "Node didn't have enough resource: cpu, requested: 400, used: 700, capacity: 1000";
    assert_eq!(pending(&world, "u1"), Some(("Deferred".into(), message.into())));
    assert_eq!(world.container("a0").allocated_resources, amounts(&[("cpu", "200m")]));
    assert_eq!(world.events("ResizeDeferred").len(), 1);
    world.run_until(100.0);
    assert!(updates(&world).is_empty());
    resize(&mut world, "u2", 2, requesting_cpu("600m"));
    assert_eq!(pending(&world, "u1"), None, "the other pod freed enough CPU");
    world.run_until(101.0);
    assert_eq!(updates(&world).iter().map(cpu).collect::<Vec<_>>(), ["600m", "400m"]);
}

// spec: RES-11
#[test]
fn deferred_resizes_are_ordered_by_priority_class_and_age() {
    let mut world = world_with(&[("cpu", "1"), ("memory", "1Gi")]);
    let both = |cpu: &str| pod_requesting(&[("cpu", cpu), ("memory", "1Mi")]);
    world.apply("old", "u1", both("100m"));
    world.apply("young", "u2", both("100m"));
    world.apply("strict", "u3", limited(both("100m")));
    world.apply("important", "u4", with_priority(7, both("100m")));
    world.apply("big", "u5", both("600m"));
    world.run_until(1.0);
    resize(&mut world, "u1", 2, both("200m"));
    world.run_until(2.0);
    resize(&mut world, "u2", 2, both("200m"));
    world.run_until(3.0);
    resize(&mut world, "u3", 2, limited(both("200m")));
    world.run_until(4.0);
    resize(&mut world, "u4", 2, with_priority(7, both("200m")));
    let waiting = |world: &World| {
        let all = ["u1", "u2", "u3", "u4"];
        all.into_iter().filter(|uid| pending(world, uid).is_some()).collect::<Vec<_>>()
    };
    assert_eq!(waiting(&world), ["u1", "u2", "u3", "u4"]);
    for (step, (left, expected)) in
        [("500m", &["u1", "u2", "u3"][..]), ("400m", &["u1", "u2"]), ("300m", &["u2"]), ("200m", &[])]
            .into_iter()
            .enumerate()
    {
        resize(&mut world, "u5", 2 + step as i64, both(left));
        assert_eq!(waiting(&world), expected, "with {left} for the big one");
    }
}

// spec: RES-11
#[test]
fn edge_28_infeasible_resize_is_not_applied_at_restart() {
    let mut world = world_with(&[("cpu", "1")]);
    world.script("a0", exits(20, 1));
    world.apply("p", "u1", requesting_cpu("200m"));
    world.run_until(10.0);
    resize(&mut world, "u1", 2, requesting_cpu("5"));
    world.run_until(30.0);
    assert_eq!(world.container("a0").restart_count, 1);
    assert_eq!(world.node.allocated(&"u1".into(), "a0").map(cpu).as_deref(), Some("200m"));
    assert_eq!(world.container("a0").resources.as_ref().map(cpu).as_deref(), Some("200m"));
    assert_eq!(pending(&world, "u1").map(|(reason, _)| reason).as_deref(), Some("Infeasible"));
}

// spec: COND-07
#[test]
fn edge_29_resize_does_not_hang_on_exit_or_error() {
    let mut world = world_with(&[("cpu", "1")]);
    world.apply("p", "u1", requesting_cpu("200m"));
    world.run_until(10.0);
    world.resize_failures.insert("a0".into(), "it uses more than that".into());
    resize(&mut world, "u1", 2, requesting_cpu("300m"));
    world.run_until(25.0);
    assert_eq!(in_progress(&world), Some(("Error".into(), "it uses more than that".into())));
    assert_eq!(updates(&world).len(), 2, "tried again after 10 s");
    assert!(!world.events("ResizeError").is_empty());
    world.resize_failures.clear();
    world.run_until(35.0);
    assert_eq!((in_progress(&world), updates(&world).len()), (None, 3));

    // With two resizes in a row, the first response must not be taken for the second.
    resize(&mut world, "u1", 3, requesting_cpu("400m"));
    resize(&mut world, "u1", 4, requesting_cpu("100m"));
    world.run_until(36.0);
    assert_eq!(world.container("a0").resources.as_ref().map(cpu).as_deref(), Some("100m"));
    assert_eq!(in_progress(&world), None);

    // A container's exit also resolves its pending update.
    world.resize_failures.insert("a0".into(), "no".into());
    resize(&mut world, "u1", 5, requesting_cpu("150m"));
    world.run_until(37.0);
    world.delete(Some(1));
    world.run_until(40.0);
    assert!(world.is_gone());
}

// spec: RES-11
#[test]
fn pending_pod_takes_new_resources_without_resize() {
    let mut world = world_with(&[("cpu", "1")]);
    world.apply("p", "u1", requesting_cpu("2"));
    assert!(unscheduled_reason(&world, "u1").is_some());
    resize(&mut world, "u1", 2, requesting_cpu("1"));
    world.run_until(1.0);
    assert_eq!(world.phase(), Phase::Running);
    assert!(updates(&world).is_empty() && pending(&world, "u1").is_none());
}

/// CPU is compared in millicores, and memory in whole bytes.
#[test]
fn fraction_of_a_byte_is_not_a_resize() {
    let spec = pod_requesting(&[("cpu", "2"), ("memory", "2")]);
    let requests = amounts(&[("cpu", "1500m"), ("memory", "1500m")]);
    let actuated = [("a0".to_owned(), Resources { requests, ..Resources::default() })].into();
    let runtime = RuntimeStatus {
        sandboxes: vec![Sandbox { ready: true, has_ip: true, ..Sandbox::default() }],
        instances: vec![Instance { name: "a0".into(), state: InstanceState::Running, ..Instance::default() }],
        ..RuntimeStatus::default()
    };
    let view =
        PodView { spec: &spec, deleting: false, restart_all: false, runtime: &runtime, actuated: Some(&actuated) };
    let updates = compute(view).updates;
    assert_eq!((updates.cpu, updates.memory), (vec!["a0".to_owned()], vec![]));
}
