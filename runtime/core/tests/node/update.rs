//! The core's handling of spec updates to an existing pod (POD-08).

use husk_core::Action;
use husk_core::io::Outcome;
use husk_core::spec::RestartPolicy::{Always, Never};
use husk_core::spec::{ContainerSpec, PodSpec};

use crate::world::{Life, OnSignal, Script, World, container, exits, pod, secs, sidecar};

/// Returns the spec with a changed definition of the named container.
fn changed(mut spec: PodSpec, name: &str) -> PodSpec {
    let all = spec.init_containers.iter_mut().chain(&mut spec.containers);
    let container = all.into_iter().find(|c| c.name == name).expect("the container exists");
    (container.hash, container.image) = (container.hash + 1, "j".into());
    spec
}

fn ignores_signal() -> Script {
    Script { on_signal: OnSignal::Ignores, ..Script::default() }
}

// spec: POD-08
#[test]
fn changed_container_restarts_alone_under_any_policy() {
    for policy in [Always, Never] {
        let spec = pod(policy, vec![sidecar("s0")], vec![container("a0"), container("a1")]);
        let mut world = World::with(spec.clone(), &[("a0", ignores_signal())]);
        world.run_until(10.0);
        world.apply("p", "u1", changed(spec, "a0"));
        world.run_until(100.0);
        assert_eq!(world.events("Killing"), ["Container a0 definition changed, will be restarted"]);
        assert_eq!((world.signals("a0"), world.kills("a0")), (vec![10.0], vec![40.0]), "with its grace");
        assert_eq!(world.starts("a0"), [0.0, 40.0], "{policy:?}: at once, it did not crash");
        assert_eq!(world.container("a0").image, "j");
        assert_eq!(world.container("a0").restart_count, 1);
        assert_eq!((world.starts("a1"), world.starts("s0")), (vec![0.0], vec![0.0]));
    }
}

#[test]
fn update_with_different_containers_is_ignored() {
    let with = |init: Vec<ContainerSpec>, apps: Vec<ContainerSpec>| pod(Always, init, apps);
    let ephemeral = |spec: PodSpec, names: &[&str]| PodSpec {
        ephemeral_containers: names.iter().map(|name| container(name)).collect(),
        ..spec
    };
    let spec = ephemeral(with(vec![sidecar("s0")], vec![container("a0"), container("a1")]), &["e0"]);
    for other in [
        with(vec![], vec![container("a0"), container("a1")]),
        ephemeral(with(vec![], vec![container("a0"), container("a1")]), &["e0"]),
        ephemeral(with(vec![sidecar("s0")], vec![container("a1"), container("a0")]), &["e0"]),
        ephemeral(with(vec![sidecar("s0")], vec![container("a0")]), &["e0", "e1"]),
        ephemeral(spec.clone(), &[]),
        ephemeral(spec.clone(), &["e1"]),
        ephemeral(changed(with(vec![container("a0")], vec![container("s0"), container("a1")]), "a0"), &["e0"]),
    ] {
        let mut world = World::with(spec.clone(), &[]);
        world.run_until(10.0);
        let before = world.actions.len();
        world.apply("p", "u1", other);
        world.apply("another-name", "u1", changed(spec.clone(), "a0"));
        world.run_until(100.0);
        assert_eq!(world.actions[before..], [], "nothing of it changed");
        world.apply("p", "u1", ephemeral(changed(spec.clone(), "a0"), &["e0", "e1"]));
        world.run_until(110.0);
        assert_eq!((world.starts("e1"), world.starts("a0")[1..].len()), (vec![100.0], 1), "a valid update is applied");
    }
}

// spec: POD-08
#[test]
fn changed_definition_resets_backoff() {
    let crash = Life::Exit(secs(0), Outcome::Code(1));
    let script = Script { instance_runs: vec![crash, crash, crash, Life::Forever], ..Script::default() };
    let spec = pod(Always, vec![], vec![container("a0")]);
    let mut world = World::with(spec.clone(), &[("a0", script)]);
    world.run_until(40.0);
    assert_eq!(world.starts("a0"), [0.0, 0.0, 10.0, 30.0]);
    world.apply("p", "u1", changed(spec, "a0"));
    world.run_until(41.0);
    assert_eq!(world.starts("a0")[4..], [40.0], "at once, and not 40 s later");
}

// spec: POD-08
#[test]
fn changed_init_container_restarts_nothing() {
    let spec = pod(Always, vec![container("i0")], vec![container("a0")]);
    let mut world = World::with(spec.clone(), &[("i0", exits(2, 0))]);
    world.run_until(10.0);
    world.apply("p", "u1", changed(spec, "i0"));
    world.run_until(100.0);
    assert_eq!((world.starts("i0"), world.starts("a0")), (vec![0.0], vec![2.0]));
    assert!(world.events("Killing").is_empty());
}

// spec: SIDE-07
#[test]
fn a_changed_sidecar_is_restarted_alone() {
    let spec = pod(Never, vec![sidecar("s0"), sidecar("s1")], vec![container("a0")]);
    let mut world = World::with(spec.clone(), &[]);
    world.run_until(10.0);
    world.apply("p", "u1", changed(spec, "s0"));
    world.run_until(100.0);
    assert_eq!((world.starts("s0"), world.starts("s1"), world.starts("a0")), (vec![0.0, 10.0], vec![0.0], vec![0.0]));
    assert_eq!(world.events("Killing"), ["Init container s0 definition changed"]);
}

// spec: POD-08
#[test]
fn identical_update_changes_nothing() {
    let spec = pod(Always, vec![], vec![container("a0")]);
    let mut world = World::with(spec.clone(), &[]);
    world.run_until(10.0);
    let before = (world.actions.len(), world.events.len(), world.statuses.len());
    world.apply("p", "u1", spec);
    world.run_until(100.0);
    assert_eq!((world.actions.len(), world.events.len(), world.statuses.len()), before);
}

#[test]
fn new_image_skips_pull_backoff() {
    let spec = pod(Always, vec![], vec![container("a0")]);
    let script = Script { image_failures: 4, ..Script::default() };
    let mut world = World::with(spec.clone(), &[("a0", script)]);
    world.run_until(100.0);
    assert_eq!(world.waiting("a0").0, "ImagePullBackOff");
    world.apply("p", "u1", changed(spec, "a0"));
    world.run_until(101.0);
    assert_eq!(world.starts("a0"), [100.0]);
    assert!(world.is_running("a0"));
}

#[test]
fn update_restarts_crash_looping_container_immediately() {
    let spec = pod(Always, vec![], vec![container("a0")]);
    let mut world = World::with(spec.clone(), &[("a0", exits(0, 1))]);
    world.run_until(100.0);
    assert_eq!(world.starts("a0"), [0.0, 0.0, 10.0, 30.0, 70.0]);
    world.apply("p", "u1", changed(spec, "a0"));
    world.run_until(135.0);
    assert_eq!(world.starts("a0")[5..], [100.0, 100.0, 110.0, 130.0]);
}

#[test]
fn update_replaces_pending_pull_or_start() {
    let pulling = Script { pull_delay: secs(5), ..Script::default() };
    let starting = Script { start_delay: secs(5), ..Script::default() };
    for (what, script, starts, pulls) in
        [("pulling", pulling, vec![8.0], vec![0.0, 3.0]), ("starting", starting, vec![0.0, 5.0], vec![0.0, 5.0])]
    {
        let spec = pod(Always, vec![], vec![container("a0")]);
        let mut world = World::with(spec.clone(), &[("a0", script)]);
        world.run_until(3.0);
        world.apply("p", "u1", changed(spec, "a0"));
        world.run_until(60.0);
        assert_eq!(world.starts("a0"), starts, "{what}");
        assert_eq!(world.times_of_actions(|a| matches!(a, Action::PullImage { .. })), pulls, "{what}");
        assert!(world.is_running("a0"));
    }
}

#[test]
fn added_ephemeral_container_runs_immediately_and_once() {
    let spec = pod(Always, vec![container("i0")], vec![container("a0")]);
    let debugging =
        PodSpec { ephemeral_containers: vec![ContainerSpec { hash: 9, ..container("e0") }], ..spec.clone() };
    let mut world = World::with(spec, &[("i0", exits(20, 0)), ("e0", exits(3, 1))]);
    world.run_until(5.0);
    world.apply("p", "u1", debugging);
    world.run_until(100.0);
    assert_eq!(world.starts("e0"), [5.0], "it does not wait for init");
    assert_eq!(world.terminated("e0").exit_code, 1);
    assert_eq!(world.starts("a0"), [20.0]);
}
