//! A shutdown without `shutdownGracePeriod`: containers stop gracefully and the pods resume at the next start.

use std::time::Duration;

use husk_core::Input;
use husk_core::io::{Outcome, PodUid};
use husk_core::node::NodeConfig;
use husk_core::spec::RestartPolicy::{Always, Never, OnFailure};
use husk_core::spec::{PodSpec, SYSTEM_CRITICAL_PRIORITY};
use husk_core::status::Phase;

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
