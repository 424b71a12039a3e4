use husk_core::Input;
use husk_core::io::ProbeOutcome;
use husk_core::spec::RestartPolicy::{Always, Never, OnFailure};
use husk_core::spec::{ContainerSpec, Handler, PodSpec, Probe, ProbeKind};
use husk_core::status::{Condition, ConditionStatus, Phase};
use husk_core::time::Instant;

use crate::world::{Script, World, container, exits, instance_runs, pod, probe, secs, sidecar};

/// Returns the status, reason and message of a condition.
fn condition_state(world: &World, kind: &str) -> (ConditionStatus, String, String) {
    let condition = world.condition(kind);
    (condition.status, condition.reason.to_string(), condition.message)
}

fn condition_true() -> (ConditionStatus, String, String) {
    (ConditionStatus::True, String::new(), String::new())
}

fn condition_false(reason: &str, message: &str) -> (ConditionStatus, String, String) {
    (ConditionStatus::False, reason.into(), message.into())
}

/// Returns when a condition's status last changed, in seconds after the pod was applied.
fn transition_seconds(world: &World, kind: &str) -> f64 {
    World::seconds(world.condition(kind).last_transition_time.expect("transition time is set"))
}

/// Returns a pod whose sandbox takes 2 s and init 3 s, and which is ready 5 s after the app starts.
fn slow_pod() -> World {
    let late = Probe { initial_delay_seconds: 5, ..probe(Handler::Exec) };
    let a0 = ContainerSpec { readiness_probe: Some(late), ..container("a0") };
    let mut world = World::empty(Default::default(), &[("i0", exits(3, 0))]);
    world.sandbox_delay = secs(2);
    world.apply("p", "u1", pod(Always, vec![container("i0")], vec![a0]));
    world
}

// spec: COND-01
#[test]
fn conditions_become_true_in_order() {
    let mut world = slow_pod();
    let order = ["PodScheduled", "PodReadyToStartContainers", "Initialized", "ContainersReady", "Ready"];
    for (at, reached) in [(0.0, 1), (1.9, 1), (2.0, 2), (4.9, 2), (5.0, 3), (9.9, 3), (10.0, 5)] {
        world.run_until(at);
        for (position, kind) in order.into_iter().enumerate() {
            assert_eq!(world.condition(kind).status, (position < reached).into(), "{kind} at {at}");
        }
    }
    let times = order.map(|kind| transition_seconds(&world, kind));
    assert_eq!(times, [0.0, 2.0, 5.0, 10.0, 10.0]);
}

// spec: COND-01
#[test]
fn conditions_have_all_fields_in_upstream_order() {
    let mut world = slow_pod();
    world.run_until(1.0);
    let conditions = world.status().conditions;
    let kinds: Vec<_> = conditions.iter().map(|c| &*c.kind).collect();
    let upstream_order = ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"];
    assert_eq!(kinds, upstream_order);
    assert!(conditions.iter().all(|c| c.observed_generation == 1 && c.last_transition_time.is_some()));
    assert_eq!(world.status().observed_generation, 1);
}

// spec: COND-02
#[test]
fn transition_time_changes_only_with_status() {
    let mut world = World::with(
        pod(Always, vec![], vec![container("a0"), container("a1")]),
        &[("a0", instance_runs(&[(10, 1), (5, 1), (1000, 0)])), ("a1", instance_runs(&[(12, 1), (1000, 0)]))],
    );
    world.run_until(9.0);
    assert_eq!((transition_seconds(&world, "Ready"), transition_seconds(&world, "PodScheduled")), (0.0, 0.0));
    // a0 restarts immediately, exits again at 15 and backs off until 25.
    world.run_until(16.0);
    assert_eq!(
        condition_state(&world, "Ready"),
        condition_false("ContainersNotReady", "containers with unready status: [a0]")
    );
    assert_eq!(transition_seconds(&world, "Ready"), 15.0);
    world.run_until(24.9);
    assert_eq!(transition_seconds(&world, "Ready"), 15.0);
    world.run_until(26.0);
    assert_eq!(condition_state(&world, "Ready"), condition_true());
    assert_eq!(transition_seconds(&world, "Ready"), 25.0);
    for kind in ["PodScheduled", "PodReadyToStartContainers", "Initialized"] {
        assert_eq!(transition_seconds(&world, kind), 0.0, "{kind}");
    }
}

// spec: COND-02
#[test]
fn message_change_keeps_transition_time() {
    let slow = |seconds| Script { start_delay: secs(seconds), ..Script::default() };
    let spec = pod(Always, vec![], vec![container("a0"), container("a1")]);
    let mut world = World::with(spec, &[("a0", slow(5)), ("a1", slow(9))]);
    world.run_until(4.0);
    assert_eq!(condition_state(&world, "Ready").2, "containers with unready status: [a0 a1]");
    world.run_until(6.0);
    assert_eq!(condition_state(&world, "Ready").2, "containers with unready status: [a1]");
    assert_eq!(transition_seconds(&world, "Ready"), 0.0);
    world.run_until(9.0);
    assert_eq!(transition_seconds(&world, "Ready"), 9.0);
}

// spec: COND-03
#[test]
fn message_lists_unready_containers() {
    let a0 = ContainerSpec { readiness_probe: Some(probe(Handler::Exec)), ..container("a0") };
    let s0 = ContainerSpec { readiness_probe: Some(probe(Handler::Exec)), ..sidecar("s0") };
    let not_before = |seconds| Script {
        probes: vec![(ProbeKind::Readiness, secs(0), secs(seconds), ProbeOutcome::Failure)],
        ..Script::default()
    };
    let spec = pod(Always, vec![s0, container("i0")], vec![container("b0"), a0]);
    let scripts = [("s0", not_before(35)), ("a0", not_before(25)), ("i0", exits(5, 0))];
    let mut world = World::with(spec, &scripts);
    for (at, names) in [(1.0, "s0 b0 a0"), (6.0, "s0 a0"), (36.0, "s0")] {
        world.run_until(at);
        let message = format!("containers with unready status: [{names}]");
        assert_eq!(
            condition_state(&world, "ContainersReady"),
            condition_false("ContainersNotReady", &message),
            "at {at}"
        );
        assert_eq!(condition_state(&world, "Ready"), condition_false("ContainersNotReady", &message), "at {at}");
    }
    world.run_until(41.0);
    assert_eq!(
        (condition_state(&world, "ContainersReady"), condition_state(&world, "Ready")),
        (condition_true(), condition_true())
    );
}

// spec: COND-03
#[test]
fn terminal_pod_is_unready_with_phase_reason() {
    for (policy, code, phase, reason) in [
        (Never, 0, Phase::Succeeded, "PodCompleted"),
        (OnFailure, 0, Phase::Succeeded, "PodCompleted"),
        (Never, 1, Phase::Failed, "PodFailed"),
    ] {
        let spec = pod(policy, vec![container("i0")], vec![container("a0")]);
        let mut world = World::with(spec, &[("i0", exits(1, 0)), ("a0", exits(5, code))]);
        world.run_until(10.0);
        assert_eq!(world.phase(), phase);
        assert_eq!(condition_state(&world, "Ready"), condition_false(reason, ""));
        assert_eq!(condition_state(&world, "ContainersReady"), condition_false(reason, ""));
        let initialized = condition_state(&world, "Initialized");
        assert_eq!(initialized.0, ConditionStatus::True);
        assert_eq!(initialized.1, if code == 0 { "PodCompleted" } else { "" });
        assert_eq!(
            condition_state(&world, "PodReadyToStartContainers").0,
            ConditionStatus::False,
            "its sandbox is gone"
        );
        assert_eq!(transition_seconds(&world, "Ready"), 6.0);
    }
}

// spec: COND-03
#[test]
fn readiness_gates_affect_only_ready() {
    let mut spec = pod(Always, vec![], vec![container("a0")]);
    spec.readiness_gates = vec!["example.com/gate".into()];
    let mut world = World::with(spec, &[]);
    let set = |world: &mut World, status| {
        let condition = Condition {
            kind: "example.com/gate".into(),
            status,
            reason: "ByHand".into(),
            message: String::new(),
            // The node sets the transition time and ignores this one.
            last_transition_time: Some(Instant::ZERO),
            observed_generation: 0,
        };
        world.input(Input::ConditionSet { pod: "u1".into(), condition });
    };
    world.run_until(1.0);
    let missing = "corresponding condition of pod readiness gate \"example.com/gate\" does not exist.";
    assert_eq!(condition_state(&world, "Ready"), condition_false("ReadinessGatesNotReady", missing));
    assert_eq!(condition_state(&world, "ContainersReady"), condition_true());
    set(&mut world, ConditionStatus::False);
    assert_eq!(transition_seconds(&world, "example.com/gate"), 1.0);
    let is_false = "the status of pod readiness gate \"example.com/gate\" is not \"True\", but False";
    assert_eq!(condition_state(&world, "Ready"), condition_false("ReadinessGatesNotReady", is_false));
    world.run_until(5.0);
    set(&mut world, ConditionStatus::True);
    assert_eq!(condition_state(&world, "Ready"), condition_true());
    assert_eq!(transition_seconds(&world, "Ready"), 5.0);
    assert_eq!(transition_seconds(&world, "example.com/gate"), 5.0);
    world.run_until(9.0);
    set(&mut world, ConditionStatus::True);
    assert_eq!(transition_seconds(&world, "example.com/gate"), 5.0);
}

// spec: COND-08
#[test]
fn initialized_is_immediate_without_init_containers() {
    let mut world = World::empty(Default::default(), &[]);
    world.sandbox_delay = secs(20);
    world.apply("p", "u1", pod(Always, vec![], vec![container("a0")]));
    world.run_until(1.0);
    assert_eq!(condition_state(&world, "Initialized"), condition_true());
    assert_eq!(condition_state(&world, "PodReadyToStartContainers").0, ConditionStatus::False);
    assert_eq!(transition_seconds(&world, "Initialized"), 0.0);
}

// spec: COND-08
#[test]
fn initialized_stays_true_after_last_init_container() {
    let spec = pod(Always, vec![container("i0"), sidecar("s0"), container("i1")], vec![container("a0")]);
    let scripts = [("i0", exits(2, 0)), ("s0", exits(20, 1)), ("i1", exits(3, 0)), ("a0", exits(10, 1))];
    let mut world = World::with(spec, &scripts);
    world.run_until(4.9);
    assert_eq!(
        condition_state(&world, "Initialized"),
        condition_false("ContainersNotInitialized", "containers with incomplete status: [i1]")
    );
    world.run_until(5.0);
    assert_eq!(condition_state(&world, "Initialized"), condition_true());
    world.run_until(300.0);
    assert_eq!(condition_state(&world, "Initialized"), condition_true(), "while sidecars and apps crash and restart");
    assert_eq!(transition_seconds(&world, "Initialized"), 5.0);
}

fn set(world: &mut World, kind: &'static str, status: ConditionStatus) {
    let condition = Condition {
        kind: kind.into(),
        status,
        reason: "".into(),
        message: String::new(),
        last_transition_time: None,
        observed_generation: 0,
    };
    let pod = world.uid.clone();
    world.input(Input::ConditionSet { pod, condition });
}

// spec: COND-04
#[test]
fn ready_follows_gate_condition() {
    let spec = PodSpec { readiness_gates: vec!["example.com/lb".into()], ..pod(Always, vec![], vec![container("a0")]) };
    let mut world = World::with(spec, &[]);
    world.run_until(5.0);
    let ready = |world: &World| {
        let (ready, containers) = (world.condition("Ready"), world.condition("ContainersReady"));
        assert_eq!(containers.status, ConditionStatus::True);
        (ready.status, ready.reason.to_string(), ready.message)
    };
    let blocked_by_gate =
        |message: &str| (ConditionStatus::False, "ReadinessGatesNotReady".to_owned(), message.to_owned());
    let unblocked = (ConditionStatus::True, String::new(), String::new());
    let missing = "corresponding condition of pod readiness gate \"example.com/lb\" does not exist.";
    assert_eq!(ready(&world), blocked_by_gate(missing));
    set(&mut world, "example.com/lb", ConditionStatus::True);
    assert_eq!(ready(&world), unblocked);
    world.run_until(20.0);
    set(&mut world, "example.com/lb", ConditionStatus::False);
    let false_message = "the status of pod readiness gate \"example.com/lb\" is not \"True\", but False";
    assert_eq!(ready(&world), blocked_by_gate(false_message));
    assert_eq!(world.condition("Ready").last_transition_time, Some(Instant::from_secs(1020)));
    set(&mut world, "example.com/lb", ConditionStatus::True);
    assert_eq!(ready(&world), unblocked);
    assert_eq!(world.starts("a0"), [0.0], "a gate restarts nothing");
}

#[test]
fn clients_cannot_overwrite_built_in_conditions() {
    let slow = Script { start_delay: secs(30), ..Script::default() };
    let mut world = World::with(pod(Always, vec![], vec![container("a0")]), &[("a0", slow)]);
    world.run_until(5.0);
    for kind in ["Ready", "ContainersReady", "Initialized", "PodScheduled", "PodReadyToStartContainers"] {
        let before = world.condition(kind);
        let other = if before.status == ConditionStatus::True { ConditionStatus::False } else { ConditionStatus::True };
        set(&mut world, kind, other);
        assert_eq!(world.condition(kind), before);
        assert_eq!(world.status().conditions.iter().filter(|c| c.kind == kind).count(), 1);
    }
    world.run_until(40.0);
    assert_eq!(world.condition("Ready").status, ConditionStatus::True);
}

// spec: COND-04
#[test]
fn custom_condition_is_published_only_on_change() {
    let mut world = World::with(pod(Always, vec![], vec![container("a0")]), &[]);
    world.run_until(5.0);
    let published = world.statuses.len();
    set(&mut world, "example.com/own", ConditionStatus::True);
    assert!(world.statuses.len() > published);
    assert_eq!(transition_seconds(&world, "example.com/own"), 5.0);
    let published = world.statuses.len();
    set(&mut world, "example.com/own", ConditionStatus::True);
    assert_eq!(world.statuses.len(), published);
}
