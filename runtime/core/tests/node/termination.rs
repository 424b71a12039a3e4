use husk_core::Action;
use husk_core::deletion::Deletion;
use husk_core::io::{Hook, Outcome, ProbeOutcome};
use husk_core::spec::RestartPolicy::{Always, Never};
use husk_core::spec::{
    ContainerSpec, ExitCodeOperator, Handler, PodSpec, ProbeKind, RestartAction, RestartPolicy, RestartRule,
};
use husk_core::status::{ConditionStatus, Phase};
use husk_core::time::Instant;

use crate::world::{Life, OnSignal, Script, World, container, exits, instance_runs, pod, probe, secs, sidecar};

fn ignores_signal() -> Script {
    Script { on_signal: OnSignal::Ignores, ..Script::default() }
}

fn single_container(script: Script) -> World {
    World::with(pod(Always, vec![], vec![container("a0")]), &[("a0", script)])
}

fn gone_at(world: &World) -> Vec<f64> {
    world.times_of_actions(|action| matches!(action, Action::Gone { .. }))
}

// spec: TERM-01
#[test]
fn deletion_sets_grace_period_and_timestamp() {
    for (spec_grace, requested, seconds) in [
        (None, None, 30),
        (Some(45), None, 45),
        (Some(45), Some(7), 7),
        (Some(7), Some(45), 45),
        (Some(45), Some(-1), 1),
    ] {
        let mut spec = pod(Always, vec![], vec![container("a0")]);
        spec.termination_grace_period_seconds = spec_grace;
        let mut world = World::with(spec, &[("a0", ignores_signal())]);
        world.run_until(10.0);
        assert_eq!(world.node.deletion(&world.uid), None);
        let published = world.statuses.len();
        world.delete(requested);
        let timestamp = Instant::from_secs(1010 + seconds);
        let expected = Deletion { grace_seconds: seconds as i64, timestamp };
        assert_eq!(world.node.deletion(&world.uid), Some(expected), "{spec_grace:?} {requested:?}");
        assert!(world.statuses.len() > published, "the deletion is published");
        world.run_for(100.0);
        assert_eq!(gone_at(&world), [10.0 + seconds.max(2) as f64]);
    }
}

// spec: TERM-01
#[test]
fn deleted_pod_restarts_no_container() {
    let spec = pod(Always, vec![sidecar("s0")], vec![container("a0"), container("a1")]);
    let mut world = World::with(spec, &[("s0", exits(15, 1)), ("a0", exits(12, 1)), ("a1", ignores_signal())]);
    world.run_until(10.0);
    world.delete(None);
    world.run_until(39.0);
    assert_eq!((world.starts("a0"), world.starts("s0")), (vec![0.0], vec![0.0]));
    assert_eq!(world.condition("Ready").status, ConditionStatus::False);
    world.run_until(60.0);
    assert_eq!(gone_at(&world), [40.0]);
}

// spec: TERM-02
#[test]
fn termination_order_is_hooks_apps_sidecars_kill() {
    let hooked = |c: ContainerSpec| ContainerSpec { pre_stop: Some(Handler::Exec), ..c };
    let spec = pod(Always, vec![hooked(sidecar("s0")), hooked(sidecar("s1"))], vec![hooked(container("a0"))]);
    let hooks = |seconds| Script { hooks: [(Hook::PreStop, (secs(seconds), Ok(())))].into(), ..ignores_signal() };
    let ending = Script { on_signal: OnSignal::Ends(secs(5), Outcome::Code(0)), ..hooks(3) };
    let mut world = World::with(spec, &[("s0", hooks(1)), ("s1", hooks(2)), ("a0", ending)]);
    world.run_until(10.0);
    world.delete(None);
    world.run_until(60.0);
    let order: Vec<_> = world
        .actions
        .iter()
        .filter_map(|(at, action)| {
            let (what, name) = match action {
                Action::RunHook { instance, .. } => ("preStop", &instance.container),
                Action::Signal { instance, .. } => ("TERM", &instance.container),
                Action::Kill { instance } => ("KILL", &instance.container),
                _ => return None,
            };
            Some((World::seconds(*at), what, name.to_string()))
        })
        .collect();
    let expected = [
        (10.0, "preStop", "s0"),
        (10.0, "preStop", "s1"),
        (10.0, "preStop", "a0"),
        (13.0, "TERM", "a0"),
        (18.0, "TERM", "s1"),
        // The grace period ends: s1 is killed, and s0 gets the 2 s minimum.
        (40.0, "TERM", "s0"),
        (40.0, "KILL", "s1"),
        (42.0, "KILL", "s0"),
    ];
    assert_eq!(order, expected.map(|(at, what, name)| (at, what, name.to_owned())));
    assert_eq!(gone_at(&world), [42.0]);
}

// spec: TERM-03
#[test]
fn stop_signal_is_configurable_and_defaults_to_term() {
    let own = ContainerSpec { stop_signal: Some("SIGUSR1".into()), ..container("a0") };
    let mut world = World::with(pod(Always, vec![], vec![own, container("a1")]), &[]);
    world.run_until(10.0);
    world.delete(None);
    world.run_until(20.0);
    let signals = world.actions.iter().filter_map(|(_, action)| match action {
        Action::Signal { instance, signal } => Some((&*instance.container, &**signal)),
        _ => None,
    });
    assert_eq!(Vec::from_iter(signals), [("a0", "SIGUSR1"), ("a1", "SIGTERM")]);
    // Default disposition: the signal terminates the container immediately.
    assert_eq!(gone_at(&world), [10.0]);
    assert_eq!((world.terminated("a1").exit_code, world.terminated("a1").signal), (143, 15));
}

// spec: TERM-05
#[test]
fn second_delete_only_shortens_and_counts_from_first() {
    for (seconds, killed) in [
        (Some(30), 40.0),
        (Some(11), 22.0),
        (Some(90), 70.0),
        (Some(60), 70.0),
        (None, 70.0),
        // The new deadline has already passed, so the 2 s minimum applies.
        (Some(5), 22.0),
        (Some(1), 22.0),
        (Some(-5), 22.0),
    ] {
        let mut world = single_container(ignores_signal());
        world.run_until(10.0);
        world.delete(Some(60));
        world.run_until(20.0);
        world.delete(seconds);
        world.run_until(100.0);
        assert_eq!((world.signals("a0"), world.kills("a0")), (vec![10.0], vec![killed]), "{seconds:?}");
        assert_eq!(gone_at(&world), [killed]);
    }
}

// spec: TERM-05
#[test]
fn shortest_grace_period_wins() {
    let mut world = single_container(ignores_signal());
    world.run_until(10.0);
    for seconds in [60, 30, 45, 20, 25] {
        world.delete(Some(seconds));
        world.run_for(1.0);
    }
    assert_eq!(world.node.deletion(&world.uid).map(|d| d.grace_seconds), Some(20));
    world.run_until(100.0);
    assert_eq!(world.kills("a0"), [30.0]);
}

// spec: TERM-05
#[test]
fn shorter_grace_cuts_hooks_and_sidecar_wait() {
    let hooked = ContainerSpec { pre_stop: Some(Handler::Exec), ..container("a0") };
    let mut world = World::with(pod(Always, vec![sidecar("s0")], vec![hooked]), &[("a0", ignores_signal())]);
    world.run_until(10.0);
    world.delete(Some(600));
    world.run_until(20.0);
    world.delete(Some(15));
    world.run_until(100.0);
    assert_eq!((world.signals("a0"), world.kills("a0")), (vec![25.0], vec![27.0]));
    assert_eq!(world.signals("s0"), [25.0]);
    assert_eq!(gone_at(&world), [27.0]);
}

// spec: TERM-05
#[test]
fn delete_shortens_stop_in_progress() {
    // First a pod whose apps have finished and whose sidecar has 30 s, then one that a probe is killing with its own
    // grace period.
    let spec = pod(Never, vec![sidecar("s0")], vec![container("a0")]);
    let mut world = World::with(spec, &[("a0", exits(5, 0)), ("s0", ignores_signal())]);
    world.run_until(10.0);
    world.delete(Some(3));
    world.run_until(60.0);
    assert_eq!((world.signals("s0"), world.kills("s0")), (vec![5.0], vec![13.0]));
    assert_eq!(world.phase(), Phase::Succeeded);

    let liveness = Some(husk_core::spec::Probe {
        failure_threshold: 1,
        termination_grace_period_seconds: Some(600),
        ..probe(Handler::Exec)
    });
    let a0 = ContainerSpec { liveness_probe: liveness, ..container("a0") };
    let probes = vec![(ProbeKind::Liveness, secs(0), secs(1000), ProbeOutcome::Failure)];
    let mut world = World::with(pod(Always, vec![], vec![a0]), &[("a0", Script { probes, ..ignores_signal() })]);
    world.run_until(20.0);
    world.delete(None);
    world.run_until(60.0);
    assert_eq!((world.signals("a0"), world.kills("a0")), (vec![10.0], vec![50.0]));
}

// spec: TERM-05
#[test]
fn deletion_does_not_extend_probe_kill() {
    let liveness = husk_core::spec::Probe {
        failure_threshold: 1,
        termination_grace_period_seconds: Some(5),
        ..probe(Handler::Exec)
    };
    let a0 = ContainerSpec { liveness_probe: Some(liveness), pre_stop: Some(Handler::Exec), ..container("a0") };
    let probes = vec![(ProbeKind::Liveness, secs(0), secs(1000), ProbeOutcome::Failure)];
    let mut world = World::with(pod(Always, vec![], vec![a0]), &[("a0", Script { probes, ..ignores_signal() })]);
    world.run_until(12.0);
    world.delete(Some(600));
    world.run_until(60.0);
    // The `preStop` hook hangs until the 5 s have passed.
    assert_eq!((world.signals("a0"), world.kills("a0")), (vec![15.0], vec![17.0]));
    assert!(world.is_gone());
}

// spec: TERM-06
#[test]
fn forced_deletion_removes_object_then_stops() {
    for already_ending in [false, true] {
        let spec = pod(Always, vec![sidecar("s0")], vec![container("a0")]);
        let mut world = World::with(spec, &[("a0", ignores_signal())]);
        world.run_until(10.0);
        if already_ending {
            world.delete(None);
            world.run_until(13.0);
        }
        let before = world.actions.len();
        world.delete(Some(0));
        let now = World::seconds(world.now);
        assert!(matches!(world.actions[before].1, Action::Gone { .. }), "first the object disappears");
        assert_eq!(world.node.pods().count(), 0);
        assert_eq!(world.node.status(&world.uid), None);
        world.run_until(60.0);
        assert_eq!((world.signals("a0"), world.kills("a0")), (vec![10.0], vec![now + 2.0]));
        assert_eq!(world.times_of_actions(|a| matches!(a, Action::Teardown { .. })), [now + 2.0]);
        assert_eq!(gone_at(&world).len(), 1, "once");
        assert_eq!(world.events("Killing"), ["Stopping container s0", "Stopping container a0"], "each once");
        assert_eq!(world.signals("s0"), [now + 1.0], "the sidecar waits for the minimum grace period");
        assert_eq!(world.node.next_wake(), None);
    }
}

// spec: TERM-06
#[test]
fn name_is_reusable_during_cleanup() {
    let mut world = single_container(ignores_signal());
    world.teardown_delay = secs(5);
    world.run_until(10.0);
    world.delete(Some(0));
    world.apply("p", "u2", pod(Always, vec![], vec![container("b0")]));
    assert_eq!(world.node.pods().map(ToString::to_string).collect::<Vec<_>>(), ["u2"]);
    world.run_until(16.9);
    let next = "u2".into();
    assert_eq!(world.node.status(&next).map(|status| status.phase), Some(Phase::Pending));
    assert!(world.starts("b0").is_empty(), "two pods of one name never run at once");
    world.run_until(17.0);
    assert_eq!(world.starts("b0"), [17.0]);
    assert_eq!(world.node.status(&next).map(|status| status.phase), Some(Phase::Running));
}

#[test]
fn pod_waits_for_predecessor_with_same_name() {
    let mut world = single_container(ignores_signal());
    world.run_until(10.0);
    world.delete(None);
    world.run_until(12.0);
    world.apply("p", "u2", pod(Always, vec![], vec![container("b0")]));
    world.apply("p", "u3", pod(Always, vec![], vec![container("c0")]));
    world.apply("q", "u4", pod(Always, vec![], vec![container("d0")]));
    world.run_until(39.9);
    assert_eq!(world.starts("d0"), [12.0], "another name doesn't wait");
    assert!(world.starts("b0").is_empty());
    world.run_until(50.0);
    assert_eq!(world.starts("b0"), [40.0]);
    assert!(world.starts("c0").is_empty());
    // Both a waiting pod and the pod it waits for can be deleted.
    let delete = |pod: &str| husk_core::Input::DeleteRequested { pod: pod.into(), grace_seconds: None };
    world.input(delete("u3"));
    world.run_until(51.0);
    assert!(world.gone.contains(&"u3".into()) && world.starts("c0").is_empty());
    world.input(delete("u2"));
    world.run_until(60.0);
    assert!(world.gone.contains(&"u2".into()));
    assert_eq!(world.node.pods().count(), 1);
}

fn liveness_killed(script: Script) -> World {
    let a0 = ContainerSpec { liveness_probe: Some(probe(Handler::Exec)), ..container("a0") };
    let probes = vec![(ProbeKind::Liveness, secs(0), secs(1000), ProbeOutcome::Failure)];
    World::with(pod(Always, vec![], vec![a0]), &[("a0", Script { probes, ..script })])
}

fn restart_all_pod() -> PodSpec {
    let rule =
        RestartRule { action: RestartAction::RestartAllContainers, operator: ExitCodeOperator::In, values: vec![88] };
    let a0 = ContainerSpec {
        restart_policy: Some(RestartPolicy::Never),
        restart_policy_rules: vec![rule],
        ..container("a0")
    };
    pod(Never, vec![container("i0"), sidecar("s0")], vec![a0, container("a1")])
}

/// Returns pods that are, at 15 s, in every state in which a deletion can find them.
fn in_all_states() -> Vec<(&'static str, World)> {
    let plain = || pod(Always, vec![], vec![container("a0")]);
    let with_init = || pod(Always, vec![container("i0")], vec![container("a0")]);
    let delayed = |sandbox: u64, failures| {
        let mut world = World::empty(Default::default(), &[]);
        (world.sandbox_delay, world.sandbox_failures) = (secs(sandbox), failures);
        world.apply("p", "u1", plain());
        world
    };
    let blocked = || {
        let mut world = World::empty(Default::default(), &[("b0", Script::default())]);
        world.apply("p", "u0", pod(Always, vec![], vec![container("b0")]));
        world.apply("p", "u1", plain());
        world
    };
    let hanging_start = ContainerSpec { post_start: Some(Handler::Exec), ..container("a0") };
    let hanging_stop = ContainerSpec { pre_stop: Some(Handler::Exec), ..container("a0") };
    let starting_sidecars = || {
        let side = |name| ContainerSpec { startup_probe: Some(probe(Handler::Exec)), ..sidecar(name) };
        let never = vec![(ProbeKind::Startup, secs(12), secs(1000), ProbeOutcome::Failure)];
        let spec = pod(Always, vec![side("s0"), side("s1")], vec![container("a0")]);
        World::with(spec, &[("s1", Script { probes: never, ..ignores_signal() })])
    };
    let fails = |reason| Script { instance_runs: vec![Life::StartFails(reason, "why")], ..Script::default() };
    let restarting = || {
        let scripts = [
            ("i0", exits(1, 0)),
            ("a0", instance_runs(&[(14, 88)])),
            ("s0", ignores_signal()),
            ("a1", ignores_signal()),
        ];
        World::with(restart_all_pod(), &scripts)
    };
    let changed = || {
        let mut world = single_container(ignores_signal());
        world.run_until(10.0);
        let mut spec = plain();
        spec.containers[0].hash = 2;
        world.apply("p", "u1", spec);
        world
    };
    vec![
        ("sandbox being set up", delayed(20, 0)),
        ("sandbox failed", delayed(0, 1000)),
        ("image being pulled", single_container(Script { pull_delay: secs(100), ..Script::default() })),
        ("image pull backing off", single_container(Script { image_failures: 1000, ..Script::default() })),
        ("being started", single_container(Script { start_delay: secs(100), ..Script::default() })),
        ("can't be created", single_container(fails("CreateContainerConfigError"))),
        ("can't be run", single_container(fails("RunContainerError"))),
        ("running", single_container(Script::default())),
        ("running, ignores TERM", single_container(ignores_signal())),
        ("in its back-off", single_container(exits(1, 1))),
        ("init running", World::with(with_init(), &[("i0", ignores_signal())])),
        ("init in its back-off", World::with(with_init(), &[("i0", exits(1, 1))])),
        ("sidecars starting up", starting_sidecars()),
        ("postStart hangs", World::with(pod(Always, vec![], vec![hanging_start]), &[("a0", ignores_signal())])),
        ("preStop will hang", World::with(pod(Always, vec![], vec![hanging_stop]), &[("a0", ignores_signal())])),
        ("killed by its liveness probe", liveness_killed(ignores_signal())),
        ("restarted in place", restarting()),
        ("being replaced", changed()),
        ("waits for its name", blocked()),
        ("finished", World::with(pod(Never, vec![], vec![container("a0")]), &[("a0", exits(1, 0))])),
        ("failed", World::with(pod(Never, vec![], vec![container("a0")]), &[("a0", exits(1, 1))])),
    ]
}

// spec: TERM-08
#[test]
fn deletion_completes_in_time_from_any_state() {
    for grace in [None, Some(7), Some(1), Some(0)] {
        for (what, mut world) in in_all_states() {
            world.run_until(15.0);
            let others = world.node.pods().count() - 1;
            world.delete(grace);
            let limit = grace.unwrap_or(30) as f64 + 2.0 * 3.0 + 2.0;
            world.run_for(limit);
            assert!(world.is_gone(), "{what}, {grace:?}");
            // Cleanup after a forced deletion may finish later. No response here takes longer than 100 s.
            world.run_for(200.0);
            assert_eq!(world.node.pods().count(), others, "{what}, {grace:?}");
            assert_eq!(world.running_of("u1"), 0, "{what}, {grace:?}");
            if others == 0 {
                assert_eq!(world.node.next_wake(), None, "{what}, {grace:?}");
            }
            assert!(world.status().phase.is_terminal() || grace == Some(0), "{what}, {grace:?}");
            assert!(world.starts("a0").iter().all(|at| *at <= 15.0), "{what}, {grace:?}");
        }
    }
}

// spec: TERM-08
#[test]
fn shorter_second_delete_applies_in_any_state() {
    for (what, mut world) in in_all_states() {
        world.run_until(15.0);
        world.delete(Some(1000));
        world.run_for(5.0);
        if !world.is_gone() {
            world.delete(Some(10));
        }
        world.run_for(5.0 + 2.0 * 3.0 + 2.0);
        assert!(world.is_gone(), "{what}");
    }
}

// spec: TERM-08
#[test]
fn deletion_during_init_stops_running_containers_gracefully() {
    let spec = pod(Always, vec![sidecar("s0"), container("i0"), container("i1")], vec![container("a0")]);
    let ending = |seconds| Script { on_signal: OnSignal::Ends(secs(seconds), Outcome::Code(0)), ..Script::default() };
    let mut world = World::with(spec, &[("s0", ending(1)), ("i0", ending(4))]);
    world.run_until(10.0);
    world.delete(None);
    world.run_until(60.0);
    assert_eq!((world.signals("i0"), world.signals("s0")), (vec![10.0], vec![10.0]), "no app to wait for");
    assert_eq!(gone_at(&world), [14.0]);
    assert!(world.starts("i1").is_empty(), "i0 exited with 0, but init does not continue");
    assert_eq!(world.phase(), Phase::Failed);
}

// spec: TERM-08
#[test]
fn pending_start_is_killed_once() {
    let hooked = ContainerSpec {
        post_start: Some(Handler::Exec),
        liveness_probe: Some(probe(Handler::Exec)),
        ..container("a0")
    };
    let script = Script { start_delay: secs(20), ..Script::default() };
    let mut world = World::with(pod(Always, vec![], vec![hooked]), &[("a0", script)]);
    world.run_until(10.0);
    world.delete(None);
    world.run_until(60.0);
    assert_eq!((world.kills("a0"), world.signals("a0")), (vec![10.0], vec![]));
    assert!(world.hooks("a0", Hook::PostStart).is_empty());
    assert!(world.probes("a0", ProbeKind::Liveness).is_empty());
    assert_eq!(gone_at(&world), [10.0]);
}

// spec: TERM-08
#[test]
fn deletion_cancels_post_start_and_stops_gracefully() {
    let a0 = ContainerSpec { post_start: Some(Handler::Exec), pre_stop: Some(Handler::Exec), ..container("a0") };
    let hooks = [(Hook::PreStop, (secs(3), Ok(())))].into();
    let script = Script { hooks, on_signal: OnSignal::Ends(secs(1), Outcome::Code(0)), ..Script::default() };
    let mut world = World::with(pod(Always, vec![], vec![a0]), &[("a0", script)]);
    world.run_until(10.0);
    world.delete(None);
    assert_eq!(world.times_of_actions(|a| matches!(a, Action::CancelHook { hook: Hook::PostStart, .. })), [10.0]);
    assert!(world.is_running("a0"), "it is running despite the cancelled hook");
    world.run_until(60.0);
    assert_eq!((world.hooks("a0", Hook::PreStop), world.signals("a0")), (vec![10.0], vec![13.0]));
    assert_eq!(gone_at(&world), [14.0]);
}

#[test]
fn inputs_for_removed_pod_are_ignored() {
    let mut world = single_container(Script::default());
    world.run_until(5.0);
    world.delete(None);
    world.run_until(6.0);
    assert!(world.is_gone());
    let before = (world.actions.len(), world.events.len());
    world.delete(None);
    world.delete(Some(0));
    world.run_until(100.0);
    assert_eq!((world.actions.len(), world.events.len()), before);
}

#[test]
fn final_status_is_published_before_removal() {
    let mut world = single_container(Script::default());
    world.teardown_delay = secs(3);
    world.run_until(5.0);
    world.delete(None);
    world.run_until(60.0);
    assert_eq!(gone_at(&world), [8.0]);
    let failed = world.statuses.iter().find(|(_, status)| status.phase == Phase::Failed).map(|(at, _)| *at);
    assert_eq!(failed, Some(Instant::from_secs(1005)), "while it is being torn down");
    assert_eq!(world.terminated("a0").exit_code, 143);
    let sandbox = world.condition("PodReadyToStartContainers");
    assert_eq!(sandbox.status, ConditionStatus::False, "the very last status can be read as well");
    let (last, _) = world.actions.last().expect("there were actions");
    assert_eq!(World::seconds(*last), 8.0);
    assert!(matches!(world.actions.last(), Some((_, Action::Gone { .. }))), "and nothing comes after it");
}

// spec: TERM-06
#[test]
fn removed_pod_publishes_no_status() {
    let ignores_signal = Script { on_signal: OnSignal::Ignores, ..Script::default() };
    let mut world = World::with(pod(Always, vec![], vec![container("a0")]), &[("a0", ignores_signal)]);
    world.run_until(5.0);
    world.delete(Some(0));
    let published = world.statuses.len();
    world.delete(Some(0));
    world.delete(None);
    assert_eq!(world.statuses.len(), published);
    world.run_until(10.0);
    assert!(world.is_gone());
}
