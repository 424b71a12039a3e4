use husk_core::Action;
use husk_core::event::EventKind;
use husk_core::io::{Hook, Input, InstanceRef, Outcome, ProbeOutcome};
use husk_core::spec::RestartPolicy::{self, Always, Never, OnFailure};
use husk_core::spec::{ContainerSpec, Handler, ProbeKind};
use husk_core::status::{ContainerState, Phase};
use husk_core::time::Instant;

use crate::world::{OnSignal, Script, World, container, exits, pod, probe, secs};

fn post_start(handler: Handler) -> ContainerSpec {
    ContainerSpec { post_start: Some(handler), ..container("a0") }
}

fn pre_stop(handler: Handler) -> ContainerSpec {
    ContainerSpec { pre_stop: Some(handler), ..container("a0") }
}

/// Returns a script in which the hook succeeds after `seconds`.
fn takes(hook: Hook, seconds: u64) -> Script {
    Script { hooks: [(hook, (secs(seconds), Ok(())))].into(), ..Script::default() }
}

fn fails(hook: Hook, seconds: u64) -> Script {
    Script { hooks: [(hook, (secs(seconds), Err("no such file: /secret".into())))].into(), ..Script::default() }
}

fn world(policy: RestartPolicy, a0: ContainerSpec, script: Script) -> World {
    World::with(pod(policy, vec![], vec![a0]), &[("a0", script)])
}

fn cancelled(world: &World, which: Hook) -> Vec<f64> {
    world.times_of_actions(|action| matches!(action, Action::CancelHook { hook, .. } if *hook == which))
}

// spec: HOOK-01
#[test]
fn container_is_running_only_after_post_start() {
    for handler in [Handler::Exec, Handler::HttpGet, Handler::Sleep(6)] {
        let script = Script { start_delay: secs(2), ..takes(Hook::PostStart, 6) };
        let mut world = world(Always, post_start(handler), script);
        world.run_until(7.9);
        assert_eq!(world.waiting("a0"), ("ContainerCreating".into(), String::new()), "{handler:?}");
        assert_eq!(world.phase(), Phase::Pending);
        assert!(!world.container("a0").started && !world.container("a0").ready);
        world.run_until(8.0);
        assert_eq!(world.container("a0").state, ContainerState::Running { started_at: Instant::from_secs(1002) });
        assert_eq!(world.phase(), Phase::Running);
        // A sleep hook emits no action, because the core times it.
        let expected: &[f64] = if handler == Handler::Sleep(6) { &[] } else { &[2.0] };
        assert_eq!(world.hooks("a0", Hook::PostStart), expected);
    }
}

#[test]
fn post_start_is_skipped_if_kill_is_pending() {
    let mut world = world(Always, post_start(Handler::Exec), Script { start_delay: secs(5), ..Script::default() });
    world.run_until(1.0);
    world.delete(None);
    assert_eq!(world.kills("a0"), [1.0]);
    // The instance started before KILL reached it.
    let instance = InstanceRef { pod: world.uid.clone(), container: "a0".into(), attempt: 0 };
    world.input(Input::Started { instance, id: "husk://a0-0".into() });
    world.run_until(10.0);
    assert!(world.hooks("a0", Hook::PostStart).is_empty());
    assert!(world.is_gone());
}

// spec: HOOK-01
#[test]
fn no_probe_runs_before_post_start_finishes() {
    let mut a0 = post_start(Handler::Exec);
    a0.readiness_probe = Some(probe(Handler::Exec));
    let mut world = world(Always, a0, takes(Hook::PostStart, 6));
    world.run_until(10.0);
    assert_eq!(world.probes("a0", ProbeKind::Readiness), [6.0]);
}

// spec: HOOK-01
#[test]
fn failed_post_start_kills_container_and_policy_applies() {
    for (policy, code, again, phase) in [
        (Always, 0, true, Phase::Running),
        (OnFailure, 0, true, Phase::Running),
        (OnFailure, 1, true, Phase::Running),
        (Never, 1, false, Phase::Failed),
        (Never, 0, false, Phase::Succeeded),
    ] {
        let on_signal = OnSignal::Ends(secs(3), Outcome::Code(code));
        let script = Script { on_signal, ..fails(Hook::PostStart, 1) };
        let mut world = world(policy, post_start(Handler::Exec), script);
        world.run_until(1.0);
        assert_eq!(world.signals("a0"), [1.0]);
        assert_eq!(world.waiting("a0"), ("PostStartHookError".into(), "no such file: /secret".into()));
        let events: Vec<_> = world.events.iter().rev().take(2).map(|e| (e.kind, &*e.reason, &*e.message)).collect();
        assert_eq!(
            events,
            [
                (EventKind::Normal, "Killing", "FailedPostStartHook"),
                (EventKind::Warning, "FailedPostStartHook", "PostStartHook failed"),
            ]
        );
        world.run_until(8.5);
        // It exits at 4. A second instance fails its hook at 5 and exits at 8.
        let starts: &[f64] = if again { &[0.0, 4.0] } else { &[0.0] };
        assert_eq!(world.starts("a0"), starts, "{policy:?}, exit {code}");
        assert_eq!(world.phase(), phase, "{policy:?}, exit {code}");
        if again {
            assert_eq!(world.waiting("a0").0, "CrashLoopBackOff");
        }
    }
}

// spec: HOOK-01
#[test]
fn exit_during_post_start_cancels_hook() {
    let mut world = world(Never, post_start(Handler::Exec), Script { hooks: Default::default(), ..exits(5, 4) });
    world.run_until(6.0);
    assert_eq!(world.terminated("a0").exit_code, 4);
    assert_eq!(cancelled(&world, Hook::PostStart), [5.0]);
    assert_eq!(world.phase(), Phase::Failed);
}

// spec: HOOK-02
#[test]
fn pre_stop_precedes_signal_and_uses_grace_period() {
    for handler in [Handler::Exec, Handler::HttpGet, Handler::Sleep(12)] {
        let script = Script { on_signal: OnSignal::Ignores, ..takes(Hook::PreStop, 12) };
        let mut world = world(Always, pre_stop(handler), script);
        world.run_until(10.0);
        world.delete(None);
        world.run_until(60.0);
        let expected: &[f64] = if handler == Handler::Sleep(12) { &[] } else { &[10.0] };
        assert_eq!(world.hooks("a0", Hook::PreStop), expected, "{handler:?}");
        assert_eq!((world.signals("a0"), world.kills("a0")), (vec![22.0], vec![40.0]), "{handler:?}");
        assert!(world.is_gone());
    }
}

// spec: HOOK-02
#[test]
fn pre_stop_overrun_adds_two_seconds() {
    for handler in [Handler::Exec, Handler::Sleep(3600)] {
        let script = Script { on_signal: OnSignal::Ignores, ..Script::default() };
        let mut world = world(Always, pre_stop(handler), script);
        world.run_until(10.0);
        world.delete(Some(20));
        world.run_until(60.0);
        assert_eq!((world.signals("a0"), world.kills("a0")), (vec![30.0], vec![32.0]), "{handler:?}");
        assert!(world.is_gone());
        let ends: &[f64] = if handler == Handler::Exec { &[32.0] } else { &[] };
        assert_eq!(cancelled(&world, Hook::PreStop), ends);
    }
}

// spec: HOOK-02
#[test]
fn late_pre_stop_leaves_at_least_two_seconds() {
    let script = Script { on_signal: OnSignal::Ignores, ..takes(Hook::PreStop, 19) };
    let mut world = world(Always, pre_stop(Handler::Exec), script);
    world.run_until(10.0);
    world.delete(Some(20));
    world.run_until(60.0);
    assert_eq!((world.signals("a0"), world.kills("a0")), (vec![29.0], vec![31.0]));
}

// spec: HOOK-02
#[test]
fn failed_pre_stop_is_reported_and_stop_continues() {
    let mut world = world(Always, pre_stop(Handler::Exec), fails(Hook::PreStop, 2));
    world.run_until(10.0);
    world.delete(None);
    world.run_until(60.0);
    assert_eq!(world.events("FailedPreStopHook"), ["PreStopHook failed"]);
    assert_eq!(world.signals("a0"), [12.0]);
    assert!(world.is_gone());
}

// spec: HOOK-02
#[test]
fn pre_stop_runs_when_a_probe_kills_too() {
    let mut a0 = pre_stop(Handler::Exec);
    a0.liveness_probe = Some(probe(Handler::Exec));
    let script = Script {
        probes: vec![(ProbeKind::Liveness, secs(15), secs(1000), ProbeOutcome::Failure)],
        ..takes(Hook::PreStop, 3)
    };
    let mut world = world(Always, a0, script);
    world.run_until(50.0);
    assert_eq!((world.hooks("a0", Hook::PreStop), world.signals("a0")), (vec![40.0], vec![43.0]));
}

// spec: HOOK-02
#[test]
fn pre_stop_gets_a_second_after_forced_deletion() {
    let mut world = world(Always, pre_stop(Handler::Exec), takes(Hook::PreStop, 5));
    world.run_until(10.0);
    world.delete(Some(0));
    world.run_until(60.0);
    assert_eq!((world.hooks("a0", Hook::PreStop), world.signals("a0")), (vec![10.0], vec![11.0]));
}

// spec: HOOK-02
#[test]
fn pre_stop_is_skipped_for_exited_container() {
    // One container is in back-off, and the other has exited permanently.
    for (policy, script) in [(Always, exits(1, 1)), (Never, exits(5, 0))] {
        let hooks = takes(Hook::PreStop, 1).hooks;
        let spec = pod(policy, vec![], vec![pre_stop(Handler::Exec), container("a1")]);
        let mut world = World::with(spec, &[("a0", Script { hooks, ..script })]);
        world.run_until(10.0);
        world.delete(None);
        world.run_until(60.0);
        assert!(world.hooks("a0", Hook::PreStop).is_empty());
        assert!(world.is_gone());
    }
}

// spec: HOOK-02
#[test]
fn exit_during_pre_stop_cancels_hook() {
    let mut world = world(Always, pre_stop(Handler::Exec), Script { hooks: Default::default(), ..exits(15, 0) });
    world.run_until(10.0);
    world.delete(None);
    world.run_until(60.0);
    assert_eq!(cancelled(&world, Hook::PreStop), [15.0]);
    assert!(world.signals("a0").is_empty() && world.kills("a0").is_empty());
    assert_eq!(world.times_of_actions(|a| matches!(a, Action::Gone { .. })), [15.0]);
    assert_eq!(world.phase(), Phase::Succeeded);
}

#[test]
fn result_of_cancelled_hook_is_ignored() {
    // The hook reports a failure at 12, after the deletion cancelled it at 5.
    let script = Script { on_signal: OnSignal::Ends(secs(20), Outcome::Code(0)), ..fails(Hook::PostStart, 12) };
    let mut world = world(Always, post_start(Handler::Exec), script);
    world.run_until(5.0);
    world.delete(None);
    world.run_until(60.0);
    assert!(world.events("FailedPostStartHook").is_empty());
    assert_eq!(world.signals("a0"), [5.0]);
    assert_eq!(world.phase(), Phase::Succeeded);
}

// spec: HOOK-01
#[test]
fn termination_during_post_start_does_not_make_the_container_ready() {
    for handler in [Handler::Exec, Handler::Sleep(20)] {
        for deadline in [None, Some(5)] {
            let mut spec = pod(Always, vec![], vec![post_start(handler)]);
            spec.active_deadline_seconds = deadline;
            let script = Script { on_signal: OnSignal::Ignores, ..takes(Hook::PostStart, 20) };
            let mut world = World::with(spec, &[("a0", script)]);

            world.run_until(5.0);
            if deadline.is_none() {
                world.delete(None);
            }

            for at in [5.0, 30.0] {
                world.run_until(at);
                assert!(world.is_running("a0"));
                assert!(!world.container("a0").started && !world.container("a0").ready, "{handler:?} at {at}");
            }
        }
    }
}

// spec: HOOK-02
#[test]
fn pre_stop_is_reported_only_if_it_is_cut_short() {
    for (seconds, warnings) in [(19, 0), (21, 0), (23, 1)] {
        for handler in [Handler::Exec, Handler::HttpGet, Handler::Sleep(seconds)] {
            let script = Script { on_signal: OnSignal::Ignores, ..takes(Hook::PreStop, seconds.into()) };
            let mut world = world(Always, pre_stop(handler), script);
            world.run_until(10.0);
            world.delete(Some(20));
            world.run_until(60.0);

            assert_eq!(world.events("FailedPreStopHook").len(), warnings, "{handler:?}, {seconds} s");
        }
    }
}
