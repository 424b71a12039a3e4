//! Pods whose volumes fail.

use husk_core::Input;
use husk_core::record::Interruption;
use husk_core::spec::RestartPolicy::{self, Always, Never, OnFailure};
use husk_core::status::{ContainerState, Phase};

use crate::capacity::support::world_with;
use crate::world::{World, container, exits, pod, sidecar};

fn running(policy: RestartPolicy) -> World {
    let mut world = world_with(&[("cpu", "1")]);
    world.without_replica();
    world.script("init", exits(1, 0));
    world.apply("p", "u1", pod(policy, vec![container("init"), sidecar("side")], vec![container("a0")]));
    world.run_for(5.0);
    world
}

fn fail_volume(world: &mut World) {
    world.node.volume_failed(world.now, &"u1".into(), "unplugged".into());
    // An input for an unknown pod only makes the world perform the pending actions.
    world.input(Input::TryAgain { pod: "unknown".into() });
}

#[test]
fn pod_waits_for_the_volume_and_is_initialized_again() {
    for policy in [Always, OnFailure] {
        for interruption in [None, Some(Interruption::Reboot)] {
            let mut world = running(policy);
            world.sandbox_failures = 10;
            fail_volume(&mut world);
            world.run_for(50.0);
            assert!(matches!(world.container("a0").state, ContainerState::Waiting { .. }));

            if let Some(interruption) = interruption {
                world.interrupt(interruption, 0.0);
            }
            world.run_for(100.0);
            assert_eq!(["init", "side", "a0"].map(|name| world.starts(name).len()), [2; 3]);
            assert_eq!((world.phase(), world.container("a0").restart_count), (Phase::Running, 1));
        }
    }
}

#[test]
fn repeated_failures_back_off() {
    let mut world = running(Always);
    for _ in 0..60 {
        if world.is_running("a0") {
            fail_volume(&mut world);
        }
        world.run_for(10.0);
    }
    assert!((4..10).contains(&world.starts("a0").len()), "{:?}", world.starts("a0"));
}

#[test]
fn never_policy_fails_the_pod() {
    let mut world = running(Never);
    fail_volume(&mut world);
    world.run_for(60.0);
    assert_eq!((world.phase(), world.starts("a0").len()), (Phase::Failed, 1));
}

#[test]
fn waiting_pod_can_be_deleted() {
    let mut world = running(Always);
    world.sandbox_failures = 100;
    fail_volume(&mut world);
    world.run_for(30.0);

    world.input(Input::DeleteRequested { pod: "u1".into(), grace_seconds: None });
    world.run_for(5.0);
    assert!(world.node.record(&"u1".into()).is_none());
}
