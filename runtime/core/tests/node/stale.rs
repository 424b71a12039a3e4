//! Duplicate and late responses are ignored, because every action carries its attempt number.

use husk_core::io::{Hook, Input, InstanceRef, Outcome, ProbeOutcome};
use husk_core::spec::RestartPolicy::{Always, OnFailure};
use husk_core::spec::{ContainerSpec, Handler, ProbeKind};

use crate::world::{Script, World, container, exits, instance_runs, pod, probe, secs, sidecar};

/// Replays all responses so far and checks that nothing changes.
fn assert_replay_changes_nothing(world: &mut World) {
    let (status, wake) = (world.status(), world.node.next_wake());
    for input in world.responses.clone() {
        world.node.handle(world.now, input.clone());
        assert_eq!(world.node.poll_action(), None, "after replaying {input:?}");
    }
    assert_eq!((world.status(), world.node.next_wake()), (status, wake));
}

#[test]
fn duplicate_responses_are_ignored() {
    let a0 = ContainerSpec {
        liveness_probe: Some(probe(Handler::Exec)),
        readiness_probe: Some(probe(Handler::Exec)),
        startup_probe: Some(probe(Handler::Exec)),
        post_start: Some(Handler::Exec),
        pre_stop: Some(Handler::Exec),
        ..container("a0")
    };
    let script = Script {
        probes: vec![(ProbeKind::Liveness, secs(25), secs(1000), ProbeOutcome::Failure)],
        hooks: [(Hook::PostStart, (secs(2), Ok(()))), (Hook::PreStop, (secs(3), Ok(())))].into(),
        image_failures: 2,
        ..Script::default()
    };
    let spec = pod(OnFailure, vec![sidecar("s0"), container("i0")], vec![a0, container("a1")]);
    let scripts = [("s0", exits(30, 1)), ("i0", instance_runs(&[(1, 1), (1, 0)])), ("a0", script), ("a1", exits(7, 3))];
    let mut world = World::with(spec, &scripts);
    for step in 0..150 {
        world.run_until(f64::from(step) * 1.7);
        assert_replay_changes_nothing(&mut world);
    }
    assert!(world.responses.len() > 60, "enough happened");
    world.delete(None);
    for _ in 0..20 {
        assert_replay_changes_nothing(&mut world);
        world.run_for(0.5);
    }
    assert!(world.is_gone());
    let action_count = world.actions.len();
    for input in world.responses.clone() {
        world.input(input);
    }
    assert_eq!(world.actions.len(), action_count);
}

#[test]
fn response_with_wrong_attempt_is_ignored() {
    let slow = Script { pull_delay: secs(10), start_delay: secs(10), ..Script::default() };
    let mut world = World::with(pod(Always, vec![], vec![container("a0")]), &[("a0", slow)]);
    for at in [5.0, 15.0, 25.0] {
        world.run_until(at);
        let (action_count, status) = (world.actions.len(), world.status());
        for attempt in [1, 7, u32::MAX] {
            let instance = || InstanceRef { pod: "u1".into(), container: "a0".into(), attempt };
            let none = String::new;
            world.input(Input::ImagePulling { instance: instance() });
            world.input(Input::Remark { instance: instance(), reason: "Failed".into(), message: none() });
            world.input(Input::ImageReady { instance: instance(), image_id: none(), pulled: None });
            world.input(Input::ImageFailed { instance: instance(), reason: "ErrImagePull".into(), message: none() });
            world.input(Input::Started { instance: instance(), id: "other".into() });
            world.input(Input::StartFailed {
                instance: instance(),
                reason: "RunContainerError".into(),
                message: none(),
            });
            world.input(Input::Exited { instance: instance(), outcome: Outcome::Code(1), message: none() });
            world.input(Input::HookDone { instance: instance(), hook: Hook::PostStart, result: Err(none()) });
            world.input(Input::SandboxReady { pod: "u1".into(), attempt, ips: vec!["127.9.9.9".into()] });
        }
        // Inputs for an unknown container or pod are ignored too.
        let instance = InstanceRef { pod: "u1".into(), container: "nobody".into(), attempt: 0 };
        world.input(Input::Started { instance, id: "x".into() });
        let instance = InstanceRef { pod: "nowhere".into(), container: "a0".into(), attempt: 0 };
        world.input(Input::Exited { instance, outcome: Outcome::Code(1), message: String::new() });
        assert_eq!((world.actions.len(), world.status()), (action_count, status), "at {at}");
    }
    assert!(world.is_running("a0"));
}
