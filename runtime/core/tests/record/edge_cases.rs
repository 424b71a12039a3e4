//! Regression tests for agent restarts and reboots that have caused bugs or confusion in upstream Kubernetes. `edge_NN`
//! is case NN in the edge-case list of Husk's specification.

use husk_core::io::{Hook, ProbeOutcome};
use husk_core::record::Interruption::{AgentRestart, Reboot};
use husk_core::spec::RestartPolicy::{Always, Never};
use husk_core::spec::{ContainerSpec, Handler, PodSpec, Probe, ProbeKind};
use husk_core::status::{ConditionStatus, ContainerState, Phase};

use crate::record::*;
use crate::world::{Script, World, container, exits, instance_runs, pod, probe, secs, sidecar};

// spec: NODE-03
#[test]
fn edge_09_pod_is_unready_until_probed_again() {
    for interruption in RESTART_AND_REBOOT {
        let mut world = World::with(pod(Always, vec![], vec![ready_probe()]), &[]);
        world.run_until(100.0);
        assert_eq!(readiness(&world), ConditionStatus::True);
        let since = world.statuses.len();
        world.interrupt(interruption, 1.0);
        assert_eq!(readiness(&world), ConditionStatus::False);
        world.run_for(4.9);
        assert!(!was_ready_since(&world, since), "nothing is ready that has not been probed");
        world.run_for(0.1);
        assert_eq!(readiness(&world), ConditionStatus::True);
    }
}

// spec: NODE-03
#[test]
fn edge_10_unready_pod_never_flips_to_ready() {
    for interruption in RESTART_AND_REBOOT {
        let never = (ProbeKind::Readiness, secs(0), secs(100_000), ProbeOutcome::Failure);
        let script = Script { probes: vec![never], ..Script::default() };
        let mut world = World::with(pod(Always, vec![], vec![ready_probe()]), &[("a0", script)]);
        world.run_until(100.0);
        world.interrupt(interruption, 1.0);
        world.run_for(100.0);
        assert!(!was_ready_since(&world, 0));
    }
}

// spec: NODE-03
#[test]
fn edge_11_interrupted_startup_is_neither_started_nor_ready() {
    for interruption in RESTART_AND_REBOOT {
        let startup_probe = Some(Probe { failure_threshold: 30, ..probe(Handler::Exec) });
        let spec = pod(Always, vec![], vec![ContainerSpec { startup_probe, ..container("a0") }]);
        let slow = (ProbeKind::Startup, secs(0), secs(60), ProbeOutcome::Failure);
        let mut world = World::with(spec, &[("a0", Script { probes: vec![slow], ..Script::default() })]);
        world.run_until(50.0);
        world.interrupt(interruption, 1.0);
        world.run_for(59.0);
        assert!(!world.container("a0").started && !was_ready_since(&world, 0));
        world.run_for(11.0);
        assert!(world.container("a0").started && was_ready_since(&world, 0));
    }
}

// spec: TERM-11
#[test]
fn edge_12_crashed_app_with_sidecar_restarts_after_interruption() {
    for interruption in RESTART_AND_REBOOT {
        let spec = pod(Always, vec![sidecar("s0")], vec![container("a0"), container("a1")]);
        let mut world = World::with(spec, &[("a0", exits(0, 1))]);
        world.run_until(40.0);
        world.interrupt(interruption, 1.0);
        world.run_until(200.0);
        assert_eq!(world.starts("a0"), [0.0, 0.0, 10.0, 30.0, 70.0, 150.0]);
        assert!(world.is_running("s0") && world.is_running("a1"));
        assert_eq!(world.starts("s0"), [0.0, 41.0]);
    }
}

// spec: INIT-06
#[test]
fn edge_13_reboot_ignores_stale_init_statuses() {
    let mut world = World::with(with_inits(), &INIT_SCRIPTS());
    world.run_until(50.0);
    world.interrupt(Reboot, 10.0);
    let status = world.status();
    assert!(status.init_container_statuses.iter().all(|c| matches!(c.state, ContainerState::Terminated(_))));
    world.run_for(4.9);
    assert_eq!((world.starts("i0").len(), world.starts("a0").len()), (2, 1), "the app waits for them");
}

// spec: INIT-06
#[test]
fn edge_14_agent_restart_does_not_rerun_init() {
    let mut world = World::with(with_inits(), &[("i0", exits(2, 0)), ("i1", exits(3, 0)), ("a0", exits(3600, 0))]);
    for _ in 0..20 {
        world.run_for(7200.0);
        world.interrupt(AgentRestart, 1.0);
    }
    world.run_for(1.0);
    assert_eq!((world.starts("i0").len(), world.starts("i1").len()), (1, 1));
    assert!(world.is_running("a0"));
}

// spec: INIT-06
#[test]
fn edge_15_pod_with_sidecars_is_running_after_reboot() {
    let started = ContainerSpec { startup_probe: Some(probe(Handler::Exec)), ..sidecar("s0") };
    let spec = pod(Always, vec![container("i0"), started, container("i1")], vec![container("a0")]);
    let mut world = World::with(spec, &[("i0", exits(2, 0)), ("i1", exits(2, 0))]);
    world.run_until(60.0);
    assert_eq!(world.phase(), Phase::Running);
    for interruption in RESTART_AND_REBOOT {
        world.interrupt(interruption, 5.0);
        world.run_for(60.0);
        assert_eq!((world.phase(), readiness(&world)), (Phase::Running, ConditionStatus::True));
    }
}

// spec: STATE-04
#[test]
fn edge_16_restart_count_survives_interruption() {
    for interruption in RESTART_AND_REBOOT {
        let mut world = World::with(app(Always), &[("a0", instance_runs(&[(1, 1), (1, 1), (1, 1), (100_000, 0)]))]);
        world.run_until(100.0);
        assert_eq!(world.container("a0").restart_count, 3);
        let mut min_restart_count = u32::MAX;
        for expected in 4..10 {
            let since = world.statuses.len();
            world.interrupt(interruption, 1.0);
            world.run_for(10.0);
            for (_, status) in &world.statuses[since..] {
                min_restart_count = min_restart_count.min(status.container_statuses[0].restart_count);
            }
            assert_eq!(world.container("a0").restart_count, expected);
        }
        assert!(min_restart_count >= 3);
    }
}

// spec: TERM-11
#[test]
fn edge_24_terminal_pod_is_not_readmitted() {
    for interruption in RESTART_AND_REBOOT {
        for (code, phase) in [(0, Phase::Succeeded), (1, Phase::Failed)] {
            let spec = pod(Never, vec![container("i0")], vec![container("a0")]);
            let mut world = World::with(spec.clone(), &[("i0", exits(1, 0)), ("a0", exits(1, code))]);
            world.run_until(10.0);
            let before = world.status();
            assert_eq!(before.phase, phase);
            let action_count = world.actions.len();
            world.interrupt(interruption, 5.0);
            world.run_for(100.0);
            // As usual, the driver reapplies the stored pod object.
            world.apply("p", "u1", spec);
            world.run_for(100.0);
            assert_eq!(world.actions.len(), action_count, "{:?}", &world.actions[action_count..]);
            assert_eq!(world.status(), before);
        }
    }
}

// spec: HOOK-01
#[test]
fn edge_27_post_start_reruns_after_hung_hook() {
    for interruption in RESTART_AND_REBOOT {
        let hooked = ContainerSpec { post_start: Some(Handler::Exec), ..container("a0") };
        // No script for the hook: it hangs.
        let mut world = World::with(pod(Always, vec![], vec![hooked, container("a1")]), &[]);
        world.run_until(10.0);
        assert!(!world.is_running("a0"));
        let hooks = [(Hook::PostStart, (secs(2), Ok(())))].into();
        world.script("a0", Script { hooks, ..Script::default() });
        world.interrupt(interruption, 1.0);
        world.run_for(5.0);
        assert_eq!(world.hooks("a0", Hook::PostStart), [0.0, 11.0]);
        assert!(world.is_running("a0") && world.is_running("a1"));
        assert_eq!(world.container("a0").restart_count, 1);
    }
}

// spec: EPH-02
#[test]
fn edge_26_an_ephemeral_container_is_not_started_again() {
    for interruption in RESTART_AND_REBOOT {
        let spec = PodSpec { ephemeral_containers: vec![container("e0")], ..app(Always) };
        let mut world = World::with(spec, &[]);
        world.run_until(10.0);
        assert!(world.is_running("e0"));
        world.interrupt(interruption, 1.0);
        world.run_for(100.0);
        assert_eq!((world.starts("e0").len(), world.starts("a0").len()), (1, 2));
    }
}
