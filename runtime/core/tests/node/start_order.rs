//! A container waits for the postStart hooks of the containers before it.

use husk_core::io::{Hook, Outcome};
use husk_core::record::Interruption;
use husk_core::spec::RestartPolicy::{self, Always, Never};
use husk_core::spec::{ContainerSpec, Handler, PodSpec};
use husk_core::status::Phase;

use crate::world::{Life, OnSignal, Script, World, container, exits, pod, secs, sidecar};

fn hooked(container: ContainerSpec) -> ContainerSpec {
    ContainerSpec { post_start: Some(Handler::Exec), ..container }
}

/// Returns a pod in which `a0` has a hook and `a1` follows it.
fn pair(policy: RestartPolicy) -> PodSpec {
    pod(policy, vec![], vec![hooked(container("a0")), container("a1")])
}

/// Returns `script` with a hook that succeeds after `seconds`. Without this, a hook hangs.
fn hook_takes(seconds: u64, script: Script) -> Script {
    Script { hooks: [(Hook::PostStart, (secs(seconds), Ok(())))].into(), ..script }
}

fn exits_once(after: u64) -> Script {
    Script { instance_runs: vec![Life::Exit(secs(after), Outcome::Code(1)), Life::Forever], ..Script::default() }
}

// spec: HOOK-01
#[test]
fn next_container_waits_for_pull_start_and_hook() {
    for handler in [Handler::Exec, Handler::HttpGet, Handler::Sleep(6)] {
        let a1 = ContainerSpec { post_start: Some(handler), ..container("a1") };
        let spec = pod(Always, vec![], vec![container("a0"), a1, container("a2"), container("a3")]);
        let slow = Script { pull_delay: secs(1), start_delay: secs(2), ..Script::default() };
        let mut world = World::with(spec, &[("a1", hook_takes(6, slow))]);
        world.run_until(8.9);
        assert_eq!(world.waiting("a2").0, "ContainerCreating");
        assert_eq!(world.phase(), Phase::Pending);
        world.run_until(20.0);
        assert_eq!(
            ["a0", "a1", "a2", "a3"].map(|name| world.starts(name)),
            [[0.0], [1.0], [9.0], [9.0]],
            "{handler:?}"
        );
    }
}

// spec: HOOK-01
#[test]
fn hooks_run_in_spec_order() {
    let apps = vec![hooked(container("z")), hooked(container("a")), container("m")];
    let scripts = ["s0", "z", "a"].map(|name| (name, hook_takes(3, Script::default())));
    let mut world = World::with(pod(Always, vec![hooked(sidecar("s0"))], apps), &scripts);
    world.run_until(20.0);
    assert_eq!(["s0", "z", "a", "m"].map(|name| world.starts(name)), [[0.0], [3.0], [6.0], [9.0]]);
}

// spec: HOOK-01
#[test]
fn failed_hook_releases_next_container_after_the_kill() {
    for (policy, starts) in [(Always, &[0.0, 5.0][..]), (Never, &[0.0])] {
        let hooks = [(Hook::PostStart, (secs(2), Err("failed".into())))].into();
        let script = Script { hooks, on_signal: OnSignal::Ends(secs(3), Outcome::Code(1)), ..Script::default() };
        let mut world = World::with(pair(policy), &[("a0", script)]);
        world.run_until(6.0);
        assert_eq!(world.starts("a0"), starts);
        assert_eq!(world.starts("a1"), [5.0], "{policy:?}");
    }
}

#[test]
fn exit_during_hook_releases_next_container() {
    // A container that runs this long is restarted without a back-off, so waiting for its retries would never end.
    let mut world = World::with(pair(Always), &[("a0", exits(700, 1))]);
    world.run_until(3000.0);
    assert_eq!(world.starts("a1"), [700.0]);
}

#[test]
fn failed_pull_or_creation_releases_next_container() {
    let no_image = Script { image_failures: u32::MAX, pull_delay: secs(4), ..Script::default() };
    let lives = vec![Life::StartFails("CreateContainerConfigError", "no such secret")];
    let no_config = Script { instance_runs: lives, start_delay: secs(4), ..Script::default() };
    for script in [no_image, no_config] {
        let mut world = World::with(pair(Always), &[("a0", script)]);
        world.run_until(100.0);
        assert_eq!(world.starts("a1"), [4.0]);
    }
}

// spec: HOOK-01
#[test]
fn restart_waits_for_hook_of_earlier_container() {
    for spec in [pair(Always), pod(Always, vec![hooked(sidecar("a0"))], vec![container("a1"), container("a2")])] {
        let mut world = World::with(spec, &[("a0", hook_takes(6, exits_once(20))), ("a1", exits_once(16))]);
        world.run_until(60.0);
        assert_eq!(world.starts("a0"), [0.0, 20.0]);
        assert_eq!(world.starts("a1"), [6.0, 26.0], "it exited at 22 s");
    }
}

#[test]
fn hanging_hook_does_not_delay_earlier_container() {
    let spec = pod(Always, vec![], vec![container("a0"), hooked(container("a1"))]);
    let mut world = World::with(spec, &[("a0", exits_once(5))]);
    world.run_until(60.0);
    assert_eq!(world.starts("a0"), [0.0, 5.0]);
}

// spec: HOOK-01
#[test]
fn updated_containers_restart_in_spec_order() {
    let slow_to_stop = Script { on_signal: OnSignal::Ends(secs(3), Outcome::Code(0)), ..Script::default() };
    let mut spec = pair(Always);
    let mut world = World::with(spec.clone(), &[("a0", hook_takes(6, slow_to_stop))]);
    world.run_until(10.0);
    spec.containers.iter_mut().for_each(|container| container.hash += 1);
    world.apply("p", "u1", spec);
    world.run_until(60.0);
    assert_eq!([world.starts("a0"), world.starts("a1")], [[0.0, 13.0], [6.0, 19.0]]);
}

#[test]
fn ephemeral_container_starts_during_hanging_hook() {
    let mut world = World::with(pair(Always), &[]);
    world.run_until(10.0);
    world.apply("p", "u1", PodSpec { ephemeral_containers: vec![container("e0")], ..pair(Always) });
    world.run_until(20.0);
    assert_eq!(world.starts("e0"), [10.0]);
    assert!(world.starts("a1").is_empty());
}

// spec: TERM-08
#[test]
fn deletion_during_hook_never_starts_next_container() {
    let mut world = World::with(pair(Always), &[("a0", hook_takes(6, Script::default()))]);
    world.run_until(3.0);
    world.delete(None);
    world.run_until(60.0);
    assert!(world.is_gone());
    assert!(world.starts("a1").is_empty());
}

// spec: HOOK-01
#[test]
fn order_holds_after_crash_and_reboot() {
    for after in [Interruption::AgentRestart, Interruption::Reboot] {
        for (crash, starts) in [(3.0, &[10.0][..]), (20.0, &[6.0, 27.0])] {
            let mut world = World::with(pair(Always), &[("a0", hook_takes(6, Script::default()))]);
            world.run_until(crash);
            world.interrupt(after, 1.0);
            world.run_until(60.0);
            assert_eq!(world.starts("a1"), starts, "{after:?} at {crash} s");
        }
    }
}
