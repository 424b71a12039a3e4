use std::collections::BTreeSet;

use husk_core::event::EventKind;
use husk_core::io::{Outcome, Trap};
use husk_core::spec::RestartPolicy::{self, Always, Never, OnFailure};
use husk_core::status::{ContainerState, Phase};

use crate::world::{Life, OnSignal, Script, World, container, exits, instance_runs, pod, secs, sidecar};

const POLICIES: [RestartPolicy; 3] = [Always, OnFailure, Never];

/// Returns the published phases, without consecutive duplicates.
fn phases(world: &World) -> Vec<Phase> {
    let mut phases: Vec<_> = world.statuses.iter().map(|(_, status)| status.phase).collect();
    phases.dedup();
    phases
}

// spec: PHASE-01
#[test]
fn only_four_phases_are_ever_reported() {
    let mut seen = BTreeSet::new();
    for policy in POLICIES {
        for code in [0, 1] {
            let spec = pod(policy, vec![container("i0"), sidecar("s0")], vec![container("a0")]);
            let mut world = World::with(spec, &[("i0", exits(1, 0)), ("a0", exits(1, code)), ("s0", exits(3, 1))]);
            world.run_until(100.0);
            world.delete(None);
            world.run_for(60.0);
            assert!(world.is_gone());
            seen.extend(phases(&world).iter().map(|phase| phase.as_str()));
        }
    }
    assert_eq!(Vec::from_iter(seen), ["Failed", "Pending", "Running", "Succeeded"]);
}

// spec: PHASE-02
#[test]
fn pending_during_sandbox_setup_pulls_and_init() {
    let slow = Script { pull_delay: secs(4), start_delay: secs(2), ..Script::default() };
    let mut world = World::empty(Default::default(), &[("i0", exits(3, 0)), ("a0", slow), ("a1", Script::default())]);
    world.sandbox_delay = secs(5);
    world.apply("p", "u1", pod(Always, vec![container("i0")], vec![container("a0"), container("a1")]));
    let mut last = 0.0;
    for second in [0.0, 4.9, 5.0, 7.9, 8.0, 11.9, 12.0, 13.9] {
        world.run_until(second);
        assert_eq!(world.phase(), Phase::Pending, "at {second}");
        last = second;
    }
    assert!(world.is_running("a1"), "at {last} one of two app containers runs");
    world.run_until(14.0);
    assert_eq!(world.phase(), Phase::Running);
    assert_eq!(phases(&world), [Phase::Pending, Phase::Running]);
}

// spec: PHASE-02
#[test]
fn pending_while_image_is_unavailable() {
    let script = Script { image_failures: 3, ..Script::default() };
    let mut world = World::with(pod(Never, vec![], vec![container("a0")]), &[("a0", script)]);
    world.run_until(69.9);
    assert_eq!(world.phase(), Phase::Pending);
    world.run_until(70.0);
    assert_eq!(world.phase(), Phase::Running);
}

// spec: PHASE-03
#[test]
fn running_through_every_crash_and_back_off() {
    for (policy, code) in [(Always, 1), (Always, 0), (OnFailure, 1)] {
        let mut world = World::with(pod(policy, vec![], vec![container("a0")]), &[("a0", exits(2, code))]);
        world.run_until(2000.0);
        assert!(world.starts("a0").len() > 8, "it did crash");
        assert_eq!(phases(&world), [Phase::Pending, Phase::Running], "{policy:?}, exit {code}");
    }
}

// spec: PHASE-04
#[test]
fn succeeded_when_all_apps_exit_with_0() {
    for policy in [OnFailure, Never] {
        let spec = pod(policy, vec![], vec![container("a0"), container("a1")]);
        let mut world = World::with(spec, &[("a0", exits(3, 0)), ("a1", exits(7, 0))]);
        world.run_until(6.9);
        assert_eq!(world.phase(), Phase::Running);
        world.run_until(7.0);
        assert_eq!(world.phase(), Phase::Succeeded);
    }
}

// spec: PHASE-04
#[test]
fn succeeded_after_successful_retry() {
    let spec = pod(OnFailure, vec![], vec![container("a0")]);
    let mut world = World::with(spec, &[("a0", instance_runs(&[(1, 9), (1, 0)]))]);
    world.run_until(5.0);
    assert_eq!(phases(&world), [Phase::Pending, Phase::Running, Phase::Succeeded]);
    assert_eq!(world.container("a0").restart_count, 1);
}

// spec: PHASE-05
#[test]
fn failed_if_any_app_failed_without_restart() {
    for bad in [Outcome::Code(3), Outcome::Trap(Trap::OutOfMemory), Outcome::Signal(9)] {
        let spec = pod(Never, vec![], vec![container("a0"), container("a1")]);
        let failing = Script { instance_runs: vec![Life::Exit(secs(2), bad)], ..Script::default() };
        let mut world = World::with(spec, &[("a0", failing), ("a1", exits(5, 0))]);
        world.run_until(4.9);
        assert_eq!(world.phase(), Phase::Running, "{bad:?}: the other one still runs");
        world.run_until(5.0);
        assert_eq!(world.phase(), Phase::Failed, "{bad:?}");
    }
}

/// How a container in the table exits.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Exit {
    Success,
    Failure,
    OutOfMemory,
}

impl Exit {
    fn script(self, after: u64) -> Script {
        let outcome = match self {
            Self::Success => Outcome::Code(0),
            Self::Failure => Outcome::Code(1),
            Self::OutOfMemory => Outcome::Trap(Trap::OutOfMemory),
        };
        // It keeps running if it is restarted.
        Script { instance_runs: vec![Life::Exit(secs(after), outcome), Life::Forever], ..Script::default() }
    }

    fn restarts(self, policy: RestartPolicy) -> bool {
        policy == Always || policy == OnFailure && self != Self::Success
    }
}

// spec: PHASE-06
#[test]
fn phase_table_for_one_container() {
    use Phase::{Failed, Running, Succeeded};
    for (end, expected) in [
        (Exit::Success, [Running, Succeeded, Succeeded]),
        (Exit::Failure, [Running, Running, Failed]),
        (Exit::OutOfMemory, [Running, Running, Failed]),
    ] {
        for (policy, expected) in POLICIES.into_iter().zip(expected) {
            let mut world = World::with(pod(policy, vec![], vec![container("c1")]), &[("c1", end.script(5))]);
            world.run_until(4.9);
            assert_eq!(world.phase(), Running);
            world.run_until(5.0);
            assert_eq!(world.phase(), expected, "{end:?} under {policy:?}");
            let starts: &[f64] = if end.restarts(policy) { &[0.0, 5.0] } else { &[0.0] };
            assert_eq!(world.starts("c1"), starts, "{end:?} under {policy:?}");
            check_end_events(&world, "c1", end);
        }
    }
}

// spec: PHASE-06
#[test]
fn phase_table_for_two_containers() {
    use Phase::{Failed, Running, Succeeded};
    let ends = [Exit::Success, Exit::Failure, Exit::OutOfMemory];
    for (first, second) in ends.iter().flat_map(|first| ends.map(|second| (*first, second))) {
        for policy in POLICIES {
            let spec = pod(policy, vec![], vec![container("c1"), container("c2")]);
            let mut world = World::with(spec, &[("c1", first.script(5)), ("c2", second.script(9))]);
            world.run_until(5.0);
            assert_eq!(world.phase(), Running, "c1 ended ({first:?}), c2 runs, {policy:?}");
            assert!(world.is_running("c2"));
            check_end_events(&world, "c1", first);
            world.run_until(9.0);
            let expected = match (first.restarts(policy), second.restarts(policy)) {
                (false, false) if (first, second) == (Exit::Success, Exit::Success) => Succeeded,
                (false, false) => Failed,
                _ => Running,
            };
            assert_eq!(world.phase(), expected, "{first:?}, then {second:?}, {policy:?}");
            check_end_events(&world, "c2", second);
            world.run_until(60.0);
            assert_eq!(world.phase(), expected, "and it stays so");
        }
    }
}

/// Checks the events that the table specifies: completion, failure, out of memory.
fn check_end_events(world: &World, name: &str, end: Exit) {
    let path = format!("spec.containers{{{name}}}");
    let recorded: Vec<_> = world
        .events
        .iter()
        .filter(|e| e.field_path == path && ["Completed", "Failed", "OOMKilling"].contains(&&*e.reason))
        .map(|e| (e.kind, &*e.reason, e.message.as_str()))
        .collect();
    let completed = format!("Container {name} completed");
    let failed = format!("Container {name} failed with exit code 1 (Error)");
    let out_of_memory = format!("Container {name} exceeded its memory limit and was killed");
    let killed = format!("Container {name} failed with exit code 137 (OOMKilled)");
    let expected = match end {
        Exit::Success => vec![(EventKind::Normal, "Completed", &*completed)],
        Exit::Failure => vec![(EventKind::Warning, "Failed", &*failed)],
        Exit::OutOfMemory => {
            vec![(EventKind::Warning, "OOMKilling", &*out_of_memory), (EventKind::Warning, "Failed", &*killed)]
        }
    };
    assert_eq!(recorded, expected);
}

// spec: PHASE-07
#[test]
fn sidecar_exit_code_does_not_affect_phase() {
    for (code, expected) in [(0, Phase::Succeeded), (1, Phase::Failed)] {
        let spec = pod(Never, vec![sidecar("s0")], vec![container("a0")]);
        let signal = OnSignal::Ends(secs(1), Outcome::Code(1 - code));
        let side = Script { on_signal: signal, ..Script::default() };
        let mut world = World::with(spec, &[("s0", side), ("a0", exits(5, code))]);
        world.run_until(5.5);
        assert_eq!(world.phase(), Phase::Running, "a started sidecar counts as running");
        world.run_until(6.0);
        assert_eq!(world.phase(), expected);
        assert_eq!(world.terminated("s0").exit_code, 1 - code);
    }
}

// spec: PHASE-07
#[test]
fn crashing_sidecar_leaves_pod_running() {
    let spec = pod(Never, vec![sidecar("s0")], vec![container("a0")]);
    let mut world = World::with(spec, &[("s0", exits(4, 1))]);
    world.run_until(100.0);
    assert_eq!(world.waiting("s0").0, "CrashLoopBackOff");
    assert_eq!(phases(&world), [Phase::Pending, Phase::Running]);
}

// spec: PHASE-07
#[test]
fn permanent_init_failure_fails_pod() {
    for (policy, own) in [(Never, None), (Always, Some(Never)), (OnFailure, Some(Never))] {
        let mut init = container("i0");
        init.restart_policy = own;
        let spec = pod(policy, vec![sidecar("s0"), init], vec![container("a0")]);
        let mut world = World::with(spec, &[("i0", exits(3, 7))]);
        world.run_until(100.0);
        assert_eq!(world.phase(), Phase::Failed, "{policy:?} {own:?}");
        assert_eq!(world.starts("i0"), [0.0]);
        assert!(world.starts("a0").is_empty());
        assert_eq!(world.signals("s0"), [3.0], "the sidecar is stopped");
    }
}

// spec: PHASE-08
#[test]
fn terminal_phase_is_final_and_waits_for_containers() {
    let spec = || pod(Never, vec![sidecar("s0")], vec![container("a0")]);
    let ignores_signal = Script { on_signal: OnSignal::Ignores, ..Script::default() };
    let mut world = World::with(spec(), &[("s0", ignores_signal), ("a0", exits(5, 1))]);
    world.run_until(34.9);
    assert_eq!(world.phase(), Phase::Running, "the sidecar has until 35");
    world.run_until(35.0);
    assert_eq!(world.phase(), Phase::Failed);
    for (_, status) in &world.statuses {
        let mut all = status.container_statuses.iter().chain(&status.init_container_statuses);
        let runs = all.any(|c| matches!(c.state, ContainerState::Running { .. }));
        assert!(!(status.phase.is_terminal() && runs), "{status:?}");
    }
    // Neither a spec change nor a deletion changes the phase.
    let mut changed = spec();
    changed.containers[0].hash = 2;
    world.apply("p", "u1", changed);
    world.run_for(60.0);
    assert_eq!(world.phase(), Phase::Failed);
    assert_eq!(world.starts("a0"), [0.0]);
    world.delete(None);
    world.run_for(60.0);
    assert!(world.is_gone());
    assert_eq!(phases(&world), [Phase::Pending, Phase::Running, Phase::Failed]);
}

// spec: PHASE-09
#[test]
fn deleted_pod_reports_final_status_before_removal() {
    for (outcome, phase, code) in [
        (Outcome::Code(0), Phase::Succeeded, 0),
        (Outcome::Code(3), Phase::Failed, 3),
        (Outcome::Signal(15), Phase::Failed, 143),
    ] {
        let script = Script { on_signal: OnSignal::Ends(secs(4), outcome), ..Script::default() };
        let mut world = World::with(pod(Always, vec![], vec![container("a0")]), &[("a0", script)]);
        world.run_until(10.0);
        world.delete(None);
        world.run_until(13.9);
        assert_eq!(world.phase(), Phase::Running);
        assert!(!world.is_gone());
        world.run_until(14.0);
        assert!(world.is_gone());
        assert_eq!((world.phase(), world.terminated("a0").exit_code), (phase, code), "{outcome:?}");
    }
}

// spec: PHASE-09
#[test]
fn pod_deleted_before_running_is_failed() {
    let mut world = World::empty(Default::default(), &[]);
    world.sandbox_delay = secs(5);
    world.apply("p", "u1", pod(Always, vec![container("i0")], vec![container("a0")]));
    world.run_until(1.0);
    world.delete(None);
    world.run_until(10.0);
    assert!(world.is_gone());
    assert_eq!(world.phase(), Phase::Failed);
    assert!(world.starts("i0").is_empty());
}
