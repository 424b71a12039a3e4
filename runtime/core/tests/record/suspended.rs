//! A shutdown without `shutdownGracePeriod`: containers stop gracefully and the pods resume at the next start.

use std::time::Duration;

use husk_core::Input;
use husk_core::io::{Outcome, PodUid};
use husk_core::node::NodeConfig;
use husk_core::spec::RestartPolicy::{Always, Never, OnFailure};
use husk_core::spec::{ContainerSpec, PodSpec, SYSTEM_CRITICAL_PRIORITY};
use husk_core::status::{ConditionStatus, Phase};

use crate::record::{RESTART_AND_REBOOT, app};
use crate::world::{OnSignal, Script, World, container, exits, pod, secs, sidecar};

fn suspend(world: &mut World) {
    world.without_replica();
    world.input(Input::Shutdown { grace: Duration::ZERO, critical: Duration::ZERO });
}

fn exits_on_signal(seconds: u64, code: i32) -> Script {
    Script { on_signal: OnSignal::Ends(secs(seconds), Outcome::Code(code)), ..Script::default() }
}

// spec: TERM-10
#[test]
fn suspended_pod_resumes_without_back_off() {
    for after in RESTART_AND_REBOOT {
        for policy in [Always, OnFailure] {
            let mut world = World::with(app(policy), &[("a0", exits_on_signal(1, 0))]);
            for round in 1..=4 {
                world.run_for(1.0);
                suspend(&mut world);
                world.run_for(2.0);
                assert!(world.node.is_shut_down() && !world.is_running("a0"));
                assert_eq!((world.phase(), world.node.next_wake()), (Phase::Running, None));
                world.interrupt(after, 1.0);
                world.run_for(0.0);
                assert!(world.is_running("a0"), "{after:?} {policy:?} round {round}");
                assert_eq!(world.container("a0").restart_count, round);
            }
            assert!(world.kills("a0").is_empty());
            assert!(world.status().conditions.iter().all(|condition| condition.kind != "DisruptionTarget"));
        }
    }
}

// spec: TERM-10
#[test]
fn suspension_does_not_rerun_a_never_container() {
    for after in RESTART_AND_REBOOT {
        let mut world = World::with(app(Never), &[("a0", exits_on_signal(1, 143))]);
        world.run_until(10.0);
        suspend(&mut world);
        world.run_for(2.0);
        assert!(world.node.is_shut_down());
        world.interrupt(after, 1.0);
        world.run_for(10.0);
        assert_eq!((world.phase(), world.starts("a0").len()), (Phase::Failed, 1));
    }
}

fn assert_disrupted(world: &World) {
    assert_eq!((world.phase(), &*world.condition("DisruptionTarget").reason), (Phase::Failed, "TerminationByKubelet"));
}

// spec: TERM-10, TERM-11, COND-06
#[test]
fn interrupted_work_is_a_disruption() {
    let as_init = pod(Never, vec![container("a0")], vec![container("a1")]);
    let with_sidecar = pod(Never, vec![sidecar("s0")], vec![container("a0")]);
    let once = ContainerSpec { restart_policy: Some(Never), ..container("a0") };
    let with_survivor = pod(OnFailure, vec![], vec![once, container("a1")]);

    for spec in [app(Never), as_init, with_sidecar, with_survivor] {
        for after in RESTART_AND_REBOOT {
            for code in [Some(0), Some(143), None] {
                let scripts = [("a0", exits_on_signal(1, code.unwrap_or(0))), ("a1", exits(20, 0))];
                let mut world = World::with(spec.clone(), &scripts);
                world.run_until(10.0);
                if code.is_some() {
                    suspend(&mut world);
                    world.run_for(2.0);
                }

                for _ in 0..2 {
                    world.interrupt(after, 1.0);
                    world.run_for(30.0);
                    assert_disrupted(&world);
                    assert_eq!((world.terminated("a0").exit_code, world.starts("a0").len()), (code.unwrap_or(137), 1));
                }
            }
        }
    }
}

// spec: TERM-10, INIT-04
#[test]
fn interrupted_init_container_does_not_initialize() {
    for after in RESTART_AND_REBOOT {
        for policy in [Always, OnFailure, Never] {
            let spec = pod(policy, vec![container("i0")], vec![container("a0")]);
            let mut world = World::with(spec, &[("i0", exits_on_signal(1, 0))]);
            world.run_until(10.0);
            suspend(&mut world);
            world.run_for(2.0);
            assert_eq!(world.condition("Initialized").status, ConditionStatus::False);

            world.interrupt(after, 1.0);
            world.run_for(10.0);
            assert_eq!(world.condition("Initialized").status, ConditionStatus::False);
            assert_eq!((world.is_running("i0"), world.starts("a0").len()), (policy != Never, 0));
        }
    }
}

// spec: TERM-10, SIDE-06
#[test]
fn finished_work_is_not_disrupted() {
    for (code, phase) in [(0, Phase::Succeeded), (1, Phase::Failed)] {
        let spec = pod(Never, vec![sidecar("s0")], vec![container("a0")]);
        let mut world = World::with(spec, &[("s0", exits_on_signal(20, 0)), ("a0", exits(5, code))]);
        world.run_until(10.0);
        suspend(&mut world);
        world.interrupt(RESTART_AND_REBOOT[1], 1.0);
        world.run_for(30.0);

        assert_eq!((world.phase(), world.condition_of("u1", "DisruptionTarget")), (phase, None));
    }
}

// spec: TERM-10
#[test]
fn suspension_stops_sidecars_last_and_keeps_init_results() {
    let spec = pod(Always, vec![container("i0"), sidecar("s0")], vec![container("a0")]);
    let mut world = World::with(spec, &[("i0", exits(1, 0)), ("a0", exits_on_signal(5, 0))]);
    world.run_until(10.0);
    suspend(&mut world);
    world.run_until(20.0);
    assert_eq!((world.signals("a0"), world.signals("s0")), (vec![10.0], vec![15.0]));
    world.interrupt(RESTART_AND_REBOOT[0], 1.0);
    world.run_for(1.0);
    assert_eq!(["i0", "s0", "a0"].map(|name| world.starts(name).len()), [1, 2, 2]);
}

// spec: TERM-10
#[test]
fn suspension_stops_critical_pods_last_within_limits() {
    let with_grace = |seconds| PodSpec { termination_grace_period_seconds: Some(seconds), ..app(Always) };
    let critical = PodSpec { priority: Some(SYSTEM_CRITICAL_PRIORITY), ..with_grace(5) };
    let ignores_signal = Script { on_signal: OnSignal::Ignores, ..Script::default() };
    let mut world = World::empty(NodeConfig::default(), &[("a0", ignores_signal)]);
    world.apply("short", "u1", with_grace(40));
    world.apply("long", "u2", with_grace(3600));
    world.apply("critical", "u3", critical);
    world.run_until(10.0);
    suspend(&mut world);
    world.run_until(200.0);
    assert_eq!(world.signals("a0"), [10.0, 10.0, 100.0]);
    assert_eq!(world.kills("a0"), [50.0, 100.0, 105.0]);
    assert!(world.node.is_shut_down());
}

// spec: TERM-10
#[test]
fn suspension_starts_no_container_that_was_in_back_off() {
    let mut world = World::with(app(Always), &[("a0", exits(0, 1))]);
    world.run_until(15.0);
    let starts = world.starts("a0");
    suspend(&mut world);
    assert!(world.node.is_shut_down());
    world.run_for(600.0);
    assert_eq!(world.starts("a0"), starts);
}

// spec: TERM-09, TERM-10
#[test]
fn pods_terminated_by_shutdown_are_not_garbage_collected() {
    let mut world = World::empty(NodeConfig { terminated_pod_gc_threshold: 1, ..NodeConfig::default() }, &[]);
    let uids = ["u1", "u2", "u3"];
    for uid in uids {
        world.apply(uid, uid, app(Always));
    }
    world.run_until(1.0);
    world.without_replica();
    world.input(Input::Shutdown { grace: secs(30), critical: secs(10) });
    world.run_until(60.0);
    for uid in uids {
        let record = world.node.record(&PodUid::from(uid)).expect("the pod is kept");
        assert!(record.status().phase == Phase::Failed && record.awaits_recreation());
    }
}
