//! Pods whose instances were lost in an agent restart or a reboot.

use husk_core::Instant;
use husk_core::io::Outcome;
use husk_core::record::Interruption::{AgentRestart, Reboot};
use husk_core::record::PodRecord;
use husk_core::spec::RestartPolicy::{self, Always, Never, OnFailure};
use husk_core::spec::{ContainerSpec, ExitCodeOperator, Handler, PodSpec, RestartAction, RestartRule};
use husk_core::status::{Condition, ConditionStatus, Phase};

use crate::record::*;
use crate::world::{Life, OnSignal, Script, World, container, exits, pod, probe, secs, sidecar};

// spec: TERM-11
#[test]
fn running_container_restarts_and_counts_a_restart() {
    for (after, reason) in [(AgentRestart, "AgentRestarted"), (Reboot, "NodeRebooted")] {
        for policy in [Always, OnFailure] {
            let mut world = World::with(app(policy), &[]);
            world.run_until(100.0);
            assert_eq!(world.container("a0").restart_count, 0);
            let before = world.status();
            world.interrupt(after, 7.0);
            world.run_for(0.0);
            assert!(world.is_running("a0"));
            assert_eq!(world.starts("a0"), [0.0, 107.0], "at once");
            let (status, now) = (world.status(), world.container("a0"));
            assert_eq!((now.restart_count, last_termination_reason(&world, "a0").as_str()), (1, reason));
            assert_eq!(now.last_state.map(|end| end.exit_code), Some(137));
            assert_eq!((status.phase, &status.pod_ips), (Phase::Running, &before.pod_ips));
            assert_eq!(status.start_time, before.start_time, "the pod is the same");
            // An interruption is not a failure of the container, so there is no back-off.
            world.interrupt(after, 1.0);
            world.run_for(0.0);
            assert_eq!(world.starts("a0"), [0.0, 107.0, 108.0]);
        }
    }
}

// spec: TERM-11
#[test]
fn never_policy_is_not_rerun_after_crash() {
    for (after, reason) in [(AgentRestart, "AgentRestarted"), (Reboot, "ContainerStatusUnknown")] {
        let mut world = World::with(pod(Never, vec![sidecar("s0")], vec![container("a0")]), &[]);
        world.run_until(10.0);
        world.interrupt(after, 1.0);
        world.run_for(10.0);
        assert_eq!((world.phase(), world.starts("a0").len(), world.starts("s0").len()), (Phase::Failed, 1, 1));
        let end = world.terminated("a0");
        assert_eq!((&*end.reason, end.exit_code), (reason, 137));
    }
    // A pod that had not started yet starts normally.
    let mut world = World::empty(Default::default(), &[]);
    world.sandbox_delay = secs(60);
    world.apply("p", "u1", app(Never));
    world.run_until(10.0);
    world.interrupt(Reboot, 1.0);
    world.run_for(61.0);
    assert!(world.is_running("a0"));
}

// spec: INIT-06
#[test]
fn init_containers_rerun_only_after_reboot() {
    let mut world = World::with(with_inits(), &INIT_SCRIPTS());
    world.run_until(50.0);
    assert_eq!(world.starts("a0"), [5.0]);
    world.interrupt(AgentRestart, 1.0);
    world.run_for(49.0);
    assert_eq!((world.starts("i0"), world.starts("i1")), (vec![0.0], vec![2.0]));
    assert_eq!(world.starts("a0"), [5.0, 51.0]);

    world.interrupt(Reboot, 10.0);
    world.run_for(0.0);
    assert_eq!(world.starts("i0"), [0.0, 110.0]);
    world.run_for(40.0);
    assert_eq!(world.starts("i1"), [2.0, 112.0]);
    assert_eq!(world.starts("a0"), [5.0, 51.0, 115.0], "after them");
    assert_eq!(world.phase(), Phase::Running);
    let counts = ["i0", "i1", "a0"].map(|name| world.container(name).restart_count);
    assert_eq!(counts, [1, 1, 2]);
}

// spec: INIT-06
#[test]
fn interrupted_init_repeats_only_required_containers() {
    let mut world = World::with(with_inits(), &INIT_SCRIPTS());
    world.run_until(3.0);
    world.interrupt(AgentRestart, 1.0);
    world.run_for(20.0);
    assert_eq!((world.starts("i0"), world.starts("i1")), (vec![0.0], vec![2.0, 4.0]));
    assert_eq!(world.starts("a0"), [7.0]);

    let mut world = World::with(with_inits(), &INIT_SCRIPTS());
    world.run_until(3.0);
    world.interrupt(Reboot, 1.0);
    world.run_for(1.0);
    // Reboot again while the init containers are rerunning.
    world.interrupt(Reboot, 1.0);
    world.run_for(20.0);
    assert_eq!((world.starts("i0"), world.starts("i1")), (vec![0.0, 4.0, 6.0], vec![2.0, 8.0]));
    assert_eq!(world.starts("a0"), [11.0]);
    // Rapid reboots are not a crash loop.
    assert!(world.events("BackOff").is_empty());
}

// spec: INIT-06
#[test]
fn rapid_reboots_cause_no_backoff() {
    let mut world = World::with(with_inits(), &INIT_SCRIPTS());
    for _ in 0..4 {
        world.run_for(3.0);
        world.interrupt(Reboot, 1.0);
    }
    world.run_for(0.0);
    assert_eq!(world.starts("i0"), [0.0, 4.0, 8.0, 12.0, 16.0], "it completed each time");
}

// spec: TERM-11, SIDE-01
#[test]
fn sidecars_restart_before_later_containers() {
    for after in RESTART_AND_REBOOT {
        let startup_probe = Some(probe(Handler::Exec));
        let s0 = ContainerSpec { startup_probe, ..sidecar("s0") };
        let spec = pod(Always, vec![s0, sidecar("s1"), container("i0")], vec![container("a0")]);
        let slow = || Script { start_delay: secs(5), ..Script::default() };
        let mut world = World::with(spec, &[("s0", slow()), ("s1", slow()), ("i0", exits(1, 0))]);
        world.run_until(50.0);
        assert!(world.is_running("a0"));
        world.interrupt(after, 10.0);
        world.run_for(50.0);
        let again = ["s0", "s1", "a0"].map(|name| world.starts(name)[1]);
        let init = f64::from(u8::from(after == Reboot));
        assert_eq!(again, [60.0, 65.0, 70.0 + init]);
    }
}

// spec: TERM-07
#[test]
fn deletion_continues_without_starting_containers() {
    let spec = PodSpec {
        termination_grace_period_seconds: Some(60),
        ..pod(Always, vec![sidecar("s0")], vec![container("a0")])
    };
    for after in RESTART_AND_REBOOT {
        let ignores_signal = || Script { on_signal: OnSignal::Ignores, ..Script::default() };
        let mut world = World::with(spec.clone(), &[("a0", ignores_signal()), ("s0", ignores_signal())]);
        world.teardown_delay = secs(3);
        world.run_until(10.0);
        world.delete(None);
        world.run_until(30.0);
        let deletion = world.node.deletion(&world.uid);
        world.interrupt(after, 5.0);
        assert_eq!(world.node.deletion(&world.uid), deletion, "the grace period is not restarted");
        world.run_for(10.0);
        assert!(world.is_gone() && world.forgotten.contains(&world.uid));
        assert_eq!((world.starts("a0"), world.starts("s0")), (vec![0.0], vec![0.0]));
        assert_eq!(world.statuses.last().map(|(_, status)| status.phase), Some(Phase::Failed));
        // The teardown is repeated if it was not confirmed.
        let mut world = World::with(spec.clone(), &[]);
        world.teardown_delay = secs(60);
        world.run_until(10.0);
        world.delete(None);
        world.run_until(30.0);
        world.interrupt(after, 5.0);
        world.run_for(60.0);
        assert!(world.is_gone());
    }
}

// spec: TERM-07
#[test]
fn grace_period_survives_handover() {
    // A node restored from the records repeats each step of this world, so a changed deadline would fail the test.
    let spec = PodSpec { termination_grace_period_seconds: Some(60), ..app(Always) };
    let mut world = World::with(spec, &[("a0", Script { on_signal: OnSignal::Ignores, ..Script::default() })]);
    world.run_until(10.0);
    world.delete(None);
    world.run_until(200.0);
    assert_eq!((world.signals("a0"), world.kills("a0")), (vec![10.0], vec![70.0]));
    assert!(world.is_gone());
}

// spec: TERM-11
#[test]
fn forced_deletion_is_reported_again_and_cleaned_up() {
    let mut world = World::with(app(Always), &[]);
    world.teardown_delay = secs(60);
    world.run_until(10.0);
    world.delete(Some(0));
    assert!(world.is_gone() && !world.forgotten.contains(&world.uid));
    world.interrupt(AgentRestart, 1.0);
    assert!(world.is_gone(), "the removal is reported again");
    world.run_for(60.0);
    assert!(world.forgotten.contains(&world.uid));
    assert!(world.node.record(&world.uid).is_none());
}

// spec: STATE-04
#[test]
fn restart_counts_never_decrease() {
    let spec = pod(Always, vec![container("i0"), sidecar("s0")], vec![container("a0")]);
    let mut world = World::with(spec, &[("i0", exits(1, 0)), ("a0", exits(20, 1))]);
    let mut counts = [0; 3];
    for round in 0..12 {
        world.run_for(33.0);
        let now = ["i0", "s0", "a0"].map(|name| world.container(name).restart_count);
        for (was, is) in counts.iter().zip(now) {
            assert!(is >= *was, "{counts:?} became {now:?}");
        }
        counts = now;
        world.interrupt(RESTART_AND_REBOOT[round % 2], 3.0);
    }
    world.run_for(600.0);
    for ((_, was), (at, is)) in world.statuses.iter().zip(world.statuses.iter().skip(1)) {
        let all = |status: &husk_core::status::PodStatus| {
            let all = status.init_container_statuses.iter().chain(&status.container_statuses);
            all.map(|c| c.restart_count).collect::<Vec<_>>()
        };
        assert!(all(was).iter().zip(all(is)).all(|(was, is)| *was <= is), "a count fell at {at:?}: {was:?} {is:?}");
    }
    // One per reboot.
    assert_eq!(world.container("i0").restart_count, 6);
    assert_eq!(world.starts("i0").len(), 7);
}

// spec: RESTART-12
#[test]
fn backoff_continues_with_remaining_delay() {
    for after in RESTART_AND_REBOOT {
        let mut world = World::with(app(Always), &[("a0", exits(0, 1))]);
        world.run_until(40.0);
        assert_eq!(world.starts("a0"), [0.0, 0.0, 10.0, 30.0]);
        assert_eq!(world.waiting("a0").0, "CrashLoopBackOff");
        world.interrupt(after, 5.0);
        assert_eq!(world.waiting("a0").0, "CrashLoopBackOff");
        // The restart times are the same as without the interruption.
        world.run_until(700.0);
        assert_eq!(world.starts("a0"), [0.0, 0.0, 10.0, 30.0, 70.0, 150.0, 310.0, 610.0]);
        // The downtime exceeds the remaining back-off.
        world.interrupt(after, 1000.0);
        world.run_for(0.0);
        assert_eq!(world.starts("a0").last(), Some(&1700.0));
    }
}

// spec: RESTART-12
#[test]
fn retry_time_is_clamped_if_clock_was_reset() {
    let mut world = World::with(app(Always), &[("a0", exits(0, 1))]);
    world.run_until(700.0);
    let record = PodRecord::from_bytes(&world.node.record(&world.uid).expect("a record").to_bytes());
    let record = Box::new(record.expect("a valid record"));
    assert_eq!(record.saved_at(), Instant::from_secs(1700));
    let mut node = husk_core::Node::default();
    let input = husk_core::Input::Restored { record, after: Reboot };
    node.handle(Instant::ZERO, input);
    let retry_at = node.retry_at(&world.uid, "a0");
    assert!(retry_at.is_some_and(|at| at <= Instant::from_secs(300)), "{retry_at:?}");
}

/// Returns a pod in which exit code 42 or 137 of `a0` restarts all containers.
pub(crate) fn restart_all() -> PodSpec {
    let rule = RestartRule {
        action: RestartAction::RestartAllContainers,
        operator: ExitCodeOperator::In,
        values: vec![42, 137],
    };
    let restart_policy = Some(RestartPolicy::Never);
    let a0 = ContainerSpec { restart_policy, restart_policy_rules: vec![rule], ..container("a0") };
    pod(Never, vec![container("i0")], vec![a0, container("a1")])
}

// spec: RESTART-09
#[test]
fn restart_all_survives_interruption() {
    for after in RESTART_AND_REBOOT {
        let a0 =
            Script { instance_runs: vec![Life::Exit(secs(10), Outcome::Code(42)), Life::Forever], ..Script::default() };
        let mut world = World::with(restart_all(), &[("i0", exits(1, 0)), ("a0", a0)]);
        // Interrupt as soon as the restart begins, before the exit of a1 is reported.
        world.run_until(10.9);
        world.run_until_action(|action| matches!(action, husk_core::Action::Kill { .. }));
        assert_eq!(world.condition("AllContainersRestarting").status, ConditionStatus::True);
        world.interrupt(after, 5.0);
        world.run_for(100.0);
        assert_eq!(world.condition("AllContainersRestarting").status, ConditionStatus::False);
        assert_eq!((world.starts("i0").len(), world.starts("a0").len(), world.starts("a1").len()), (2, 2, 2));
        let counts = ["i0", "a0", "a1"].map(|name| world.container(name).restart_count);
        assert_eq!((counts, world.phase()), ([1, 1, 1], Phase::Running));
    }
}

// spec: RESTART-09, TERM-11
#[test]
fn restart_all_rule_applies_to_a_lost_container() {
    for after in RESTART_AND_REBOOT {
        let mut world = World::with(restart_all(), &[("i0", exits(1, 0))]);
        world.run_until(10.0);
        world.interrupt(after, 5.0);
        world.run_for(10.0);
        assert_eq!((world.starts("i0").len(), world.starts("a0").len(), world.starts("a1").len()), (2, 2, 2));
        assert_eq!(world.phase(), Phase::Running);
    }
}

fn with_policy(name: &str, policy: RestartPolicy) -> ContainerSpec {
    ContainerSpec { restart_policy: Some(policy), ..container(name) }
}

// spec: TERM-11
#[test]
fn container_policy_decides_after_crash() {
    for after in RESTART_AND_REBOOT {
        for policy in [Always, Never] {
            let spec = pod(policy, vec![], vec![with_policy("a0", Never), with_policy("a1", Always)]);
            let mut world = World::with(spec, &[]);
            world.run_until(10.0);
            world.interrupt(after, 1.0);
            world.run_for(10.0);
            assert_eq!((world.starts("a0").len(), world.starts("a1").len()), (1, 2), "{after:?} {policy:?}");
            assert_eq!((world.phase(), world.terminated("a0").exit_code), (Phase::Running, 137));
        }
    }
}

// spec: TERM-11
#[test]
fn restart_rules_decide_after_crash() {
    for after in RESTART_AND_REBOOT {
        for (code, starts, phase) in [(137, 2, Phase::Running), (42, 1, Phase::Failed)] {
            let rule =
                RestartRule { action: RestartAction::Restart, operator: ExitCodeOperator::In, values: vec![code] };
            let a0 = ContainerSpec { restart_policy_rules: vec![rule], ..with_policy("a0", Never) };
            let mut world = World::with(pod(Never, vec![], vec![a0]), &[]);
            world.run_until(10.0);
            world.interrupt(after, 1.0);
            world.run_for(10.0);
            assert_eq!((world.starts("a0").len(), world.phase()), (starts, phase), "{after:?} {code}");
        }
    }
}

// spec: TERM-11
#[test]
fn lost_init_container_under_never_fails_the_pod() {
    for after in RESTART_AND_REBOOT {
        for (policy, init) in [(Never, container("i0")), (Always, with_policy("i0", Never))] {
            let mut world = World::with(pod(policy, vec![init], vec![container("a0")]), &[("i0", exits(60, 0))]);
            world.run_until(10.0);
            world.interrupt(after, 1.0);
            world.run_for(100.0);
            assert_eq!((world.starts("i0").len(), world.starts("a0").len()), (1, 0), "{after:?} {policy:?}");
            assert_eq!(world.phase(), Phase::Failed);
        }
    }
}

// spec: TERM-11
#[test]
fn restored_pod_that_ends_at_once_is_torn_down() {
    let past_deadline = PodSpec { active_deadline_seconds: Some(20), ..app(Always) };
    for spec in [app(Never), past_deadline] {
        let mut world = World::with(spec, &[]);
        world.run_until(10.0);
        let record = Box::new(world.node.record(&world.uid).expect("a record"));
        let mut node = husk_core::Node::default();
        node.handle(world.now + secs(60), husk_core::Input::Restored { record, after: AgentRestart });
        let actions: Vec<_> = std::iter::from_fn(|| node.poll_action()).collect();
        assert!(actions.iter().any(|action| matches!(action, husk_core::Action::Teardown { .. })), "{actions:?}");
    }
}

// spec: TERM-11
#[test]
fn custom_conditions_survive_reboot() {
    let gate = "example.com/ready";
    let spec = PodSpec { readiness_gates: vec![gate.into()], ..app(Always) };
    let mut world = World::with(spec, &[]);
    let condition = Condition {
        kind: gate.into(),
        status: ConditionStatus::True,
        reason: "".into(),
        message: String::new(),
        last_transition_time: None,
        observed_generation: 0,
    };
    world.input(husk_core::Input::ConditionSet { pod: world.uid.clone(), condition });
    world.run_until(10.0);
    let before = world.condition(gate);
    world.interrupt(Reboot, 1.0);
    world.run_for(0.0);
    assert_eq!(world.condition(gate), before);
    assert_eq!(readiness(&world), ConditionStatus::True);
}

// spec: POD-09
#[test]
fn active_deadline_survives_interruption() {
    for after in RESTART_AND_REBOOT {
        let spec = PodSpec { active_deadline_seconds: Some(100), ..app(Always) };
        let mut world = World::with(spec, &[]);
        world.run_until(90.0);
        world.interrupt(after, 5.0);
        world.run_until(99.0);
        assert_eq!(world.phase(), Phase::Running);
        world.run_until(101.0);
        assert_eq!((world.phase(), &*world.status().reason), (Phase::Failed, "DeadlineExceeded"));
    }
}

// spec: POD-04
#[test]
fn restored_pod_waits_for_predecessor_with_same_name() {
    let slow = PodSpec { termination_grace_period_seconds: Some(60), ..app(Always) };
    let mut world = World::empty(Default::default(), &[]);
    world.teardown_delay = secs(30);
    world.apply("p", "z-old", slow);
    world.run_until(10.0);
    world.input(husk_core::Input::DeleteRequested { pod: "z-old".into(), grace_seconds: None });
    world.apply("p", "a-new", app(Always));
    world.interrupt(AgentRestart, 1.0);
    world.run_for(29.0);
    assert_eq!(world.starts("a0").len(), 1);
    world.run_for(2.0);
    assert_eq!(world.starts("a0").len(), 2);
}
