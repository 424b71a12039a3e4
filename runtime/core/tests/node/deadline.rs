use husk_core::event::EventKind;
use husk_core::io::{Hook, Outcome};
use husk_core::spec::RestartPolicy::{Always, Never};
use husk_core::spec::{ContainerSpec, Handler, PodSpec};
use husk_core::status::{ConditionStatus, ContainerState, Phase};

use crate::world::{OnSignal, Script, World, container, exits, pod, secs, sidecar};

fn with_deadline(seconds: i64, spec: PodSpec) -> PodSpec {
    PodSpec { active_deadline_seconds: Some(seconds), ..spec }
}

fn plain() -> PodSpec {
    pod(Always, vec![], vec![container("a0")])
}

/// Returns the pod's phase, reason and message.
fn outcome(world: &World) -> (Phase, String, String) {
    let status = world.status();
    (status.phase, status.reason.to_string(), status.message)
}

fn exceeded() -> (Phase, String, String) {
    let message = "Pod was active on the node longer than the specified deadline";
    (Phase::Failed, "DeadlineExceeded".into(), message.into())
}

// spec: POD-09
#[test]
fn deadline_counts_from_pod_start_including_init() {
    let spec = with_deadline(10, pod(Always, vec![container("i0")], vec![container("a0")]));
    let mut world = World::empty(Default::default(), &[("i0", exits(6, 0))]);
    world.sandbox_delay = secs(2);
    world.apply("p", "u1", spec);
    world.run_until(9.9);
    assert!(world.is_running("a0"));
    assert!(world.signals("a0").is_empty());
    world.run_until(10.0);
    assert_eq!(world.signals("a0"), [10.0]);
    assert_eq!(outcome(&world), exceeded());
    assert_eq!(world.terminated("a0").exit_code, 143);
    assert!(!world.is_gone(), "the object remains until it is deleted");
    let events: Vec<_> = world.events.iter().filter(|e| e.reason == "DeadlineExceeded").collect();
    assert_eq!(events.len(), 1);
    assert_eq!((events[0].kind, &*events[0].message, &*events[0].field_path), (EventKind::Normal, &*exceeded().2, ""));
}

// spec: POD-09
#[test]
fn deadline_stops_init_containers() {
    let spec = with_deadline(10, pod(Always, vec![sidecar("s0"), container("i0")], vec![container("a0")]));
    let mut world = World::with(spec, &[("i0", exits(60, 0))]);
    world.run_until(200.0);
    assert_eq!((world.signals("i0"), world.signals("s0")), (vec![10.0], vec![10.0]));
    assert_eq!(outcome(&world), exceeded());
    assert!(world.starts("a0").is_empty());
    assert_eq!(world.waiting("a0").0, "PodInitializing", "it was never started");
    assert_eq!(world.condition("Initialized").status, ConditionStatus::False);
}

// spec: POD-09, PHASE-08
#[test]
fn phase_is_failed_only_after_graceful_stop() {
    let hooked = ContainerSpec { pre_stop: Some(Handler::Exec), ..container("a0") };
    let spec = with_deadline(10, pod(Never, vec![sidecar("s0")], vec![hooked, container("a1")]));
    let hooks = [(Hook::PreStop, (secs(4), Ok(())))].into();
    let a0 = Script { hooks, on_signal: OnSignal::Ignores, ..Script::default() };
    let exits_cleanly = Script { on_signal: OnSignal::Ends(secs(2), Outcome::Code(0)), ..Script::default() };
    let mut world = World::with(spec, &[("a0", a0), ("a1", exits_cleanly)]);
    world.run_until(100.0);
    assert_eq!((world.signals("a0"), world.kills("a0")), (vec![14.0], vec![40.0]));
    assert_eq!(world.signals("a1"), [10.0]);
    assert_eq!(world.signals("s0"), [40.0]);
    assert_eq!(outcome(&world), exceeded());
    for (at, status) in &world.statuses {
        let all = || status.init_container_statuses.iter().chain(&status.container_statuses);
        if status.phase == Phase::Failed {
            assert!(World::seconds(*at) >= 40.0);
            assert!(all().all(|c| matches!(c.state, ContainerState::Terminated(_))), "{status:?}");
        } else {
            assert_eq!(status.reason, "", "no reason before the terminal phase");
        }
    }
    assert_eq!(world.terminated("a1").exit_code, 0, "exit code 0 does not make the pod succeed");
}

// spec: POD-09
#[test]
fn deadline_terminates_pods_in_any_waiting_state() {
    let fails = crate::world::Life::StartFails("CreateContainerConfigError", "no such secret");
    for (what, script) in [
        ("image", Script { image_failures: 1000, ..Script::default() }),
        ("pull", Script { pull_delay: secs(1000), ..Script::default() }),
        ("start", Script { start_delay: secs(1000), ..Script::default() }),
        ("configuration", Script { instance_runs: vec![fails], ..Script::default() }),
        ("back-off", exits(1, 7)),
    ] {
        let mut world = World::with(with_deadline(25, plain()), &[("a0", script)]);
        world.run_until(25.0);
        assert_eq!(outcome(&world), exceeded(), "{what}");
        let action_count = world.actions.len();
        world.run_until(5000.0);
        assert_eq!(world.actions.len(), action_count, "{what}: nothing more is tried");
        if what == "back-off" {
            assert_eq!(world.terminated("a0").exit_code, 7, "the last exit code is kept");
            assert_eq!(world.container("a0").restart_count, 2);
        }
    }
}

// spec: POD-09
#[test]
fn pod_finished_before_deadline_is_unaffected() {
    for (code, phase) in [(0, Phase::Succeeded), (1, Phase::Failed)] {
        let spec = with_deadline(10, pod(Never, vec![], vec![container("a0")]));
        let mut world = World::with(spec, &[("a0", exits(9, code))]);
        world.run_until(100.0);
        assert_eq!(outcome(&world), (phase, String::new(), String::new()));
        assert_eq!(world.node.next_wake(), None);
    }
}

// spec: POD-09
#[test]
fn deadline_can_be_set_and_lowered_later() {
    let mut world = World::with(plain(), &[]);
    world.run_until(20.0);
    world.apply("p", "u1", with_deadline(100, plain()));
    world.run_until(30.0);
    world.apply("p", "u1", with_deadline(40, plain()));
    world.run_until(39.9);
    assert_eq!(world.phase(), Phase::Running);
    world.run_until(40.0);
    assert_eq!(outcome(&world), exceeded());
    // A deadline that has already passed terminates the pod immediately.
    let mut world = World::with(plain(), &[]);
    world.run_until(20.0);
    world.apply("p", "u1", with_deadline(5, plain()));
    world.run_until(20.0);
    assert_eq!(outcome(&world), exceeded());
}

// spec: POD-09
#[test]
fn deletion_and_deadline_terminate_pod_once() {
    let ignores_signal = Script { on_signal: OnSignal::Ignores, ..Script::default() };
    // Deleted before the deadline: a normal deletion.
    let mut world = World::with(with_deadline(20, plain()), &[("a0", ignores_signal.clone())]);
    world.run_until(10.0);
    world.delete(None);
    world.run_until(100.0);
    assert!(world.is_gone());
    assert_eq!(world.signals("a0"), [10.0]);
    assert_eq!(world.status().reason, "");
    // Deleted while stopping for the deadline: the grace period shrinks and the reason stays.
    let mut world = World::with(with_deadline(20, plain()), &[("a0", ignores_signal)]);
    world.run_until(25.0);
    world.delete(Some(5));
    world.run_until(100.0);
    assert_eq!((world.signals("a0"), world.kills("a0")), (vec![20.0], vec![30.0]));
    assert!(world.is_gone());
    assert_eq!(outcome(&world), exceeded());
}
