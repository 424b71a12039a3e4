use husk_core::backoff::BackoffConfig;
use husk_core::event::EventKind;
use husk_core::io::{Outcome, ProbeOutcome};
use husk_core::node::NodeConfig;
use husk_core::spec::RestartPolicy::{self, Always, Never, OnFailure};
use husk_core::spec::{ContainerSpec, ExitCodeOperator, Handler, ProbeKind, RestartAction, RestartRule};
use husk_core::status::Phase;
use husk_core::time::{Duration, Instant};

use crate::world::{Life, OnSignal, Script, World, container, exits, instance_runs, pod, probe, secs, sidecar};

fn restart_on(operator: ExitCodeOperator, values: &[i32]) -> RestartRule {
    RestartRule { action: RestartAction::Restart, operator, values: values.to_vec() }
}

fn own_policy(name: &str, policy: RestartPolicy) -> ContainerSpec {
    ContainerSpec { restart_policy: Some(policy), ..container(name) }
}

fn with_rules(name: &str, policy: RestartPolicy, rules: &[RestartRule]) -> ContainerSpec {
    ContainerSpec { restart_policy_rules: rules.to_vec(), ..own_policy(name, policy) }
}

/// Returns how often a container that always exits with `code` is started within an hour.
fn starts_of(policy: RestartPolicy, container: ContainerSpec, code: i32) -> usize {
    let name = container.name.clone();
    let mut world = World::with(pod(policy, vec![], vec![container]), &[(name.as_str(), exits(1, code))]);
    world.run_until(3600.0);
    world.starts(&name).len()
}

// spec: RESTART-01
#[test]
fn app_containers_follow_the_pods_policy() {
    for (policy, code, again) in [
        (Always, 0, true),
        (Always, 1, true),
        (OnFailure, 0, false),
        (OnFailure, 1, true),
        (Never, 0, false),
        (Never, 1, false),
    ] {
        assert_eq!(starts_of(policy, container("a0"), code) > 1, again, "{policy:?}, exit {code}");
    }
}

// spec: RESTART-01
#[test]
fn for_init_containers_always_means_on_failure() {
    for policy in [Always, OnFailure] {
        let spec = pod(policy, vec![container("i0")], vec![container("a0")]);
        let mut world = World::with(spec, &[("i0", instance_runs(&[(1, 1), (1, 0)]))]);
        world.run_until(3600.0);
        assert_eq!(world.starts("i0"), [0.0, 1.0], "{policy:?}: done once it exited with 0");
        assert_eq!(world.starts("a0"), [2.0]);
    }
}

// spec: RESTART-02
#[test]
fn backoff_doubles_from_10_to_300_seconds() {
    for code in [0, 1] {
        let mut world = World::with(pod(Always, vec![], vec![container("a0")]), &[("a0", exits(5, code))]);
        world.run_until(1300.0);
        // It exits 5 s after each start. The delays are 0, 10, 20, 40, 80, 160, 300 and 300 s.
        let expected = [0.0, 5.0, 20.0, 45.0, 90.0, 175.0, 340.0, 645.0, 950.0, 1255.0];
        assert_eq!(world.starts("a0"), expected, "exit {code}");
    }
}

// spec: RESTART-02
#[test]
fn each_container_has_its_own_back_off() {
    let spec = pod(Always, vec![], vec![container("a0"), container("a1")]);
    let mut world = World::with(spec, &[("a0", exits(0, 1)), ("a1", instance_runs(&[(60, 1), (60, 1), (600, 1)]))]);
    world.run_until(131.0);
    assert_eq!(world.starts("a0"), [0.0, 0.0, 10.0, 30.0, 70.0]);
    assert_eq!(world.starts("a1"), [0.0, 60.0, 130.0], "at once, then after 10 s");
}

// spec: RESTART-03
#[test]
fn backoff_resets_after_ten_minutes_of_running() {
    for (healthy, next) in [(600, 40.0), (601, 0.0)] {
        let script = instance_runs(&[(0, 1), (0, 1), (0, 1), (healthy, 1), (0, 1)]);
        let mut world = World::with(pod(Always, vec![], vec![container("a0")]), &[("a0", script)]);
        world.run_until(700.0);
        let ended = 30.0 + healthy as f64;
        let mut expected = vec![0.0, 0.0, 10.0, 30.0, ended + next];
        if next == 0.0 {
            // The back-off is reset: no delay, then 10 s and 20 s.
            expected.extend([ended + 10.0, ended + 30.0]);
        }
        assert_eq!(world.starts("a0"), expected, "{healthy} s");
    }
}

// spec: RESTART-04
#[test]
fn status_reports_backoff_delay_and_last_exit() {
    let mut world = World::with(pod(Always, vec![], vec![container("a0")]), &[("a0", exits(1, 3))]);
    world.run_until(5.0);
    let message = |delay| format!("back-off {delay} restarting failed container=a0 pod=p_d(u1)");
    assert_eq!(world.waiting("a0"), ("CrashLoopBackOff".into(), message("10s")));
    let last = world.container("a0").last_state.expect("it ended before");
    assert_eq!((last.exit_code, &*last.reason), (3, "Error"));
    assert_eq!(last.finished_at, Some(Instant::from_secs(1002)));
    assert_eq!(world.node.retry_at(&world.uid, "a0"), Some(Instant::from_secs(1012)));
    assert!(!world.container("a0").ready);

    for (at, delay) in [(15.0, "20s"), (40.0, "40s"), (80.0, "1m20s"), (170.0, "2m40s"), (400.0, "5m0s")] {
        world.run_until(at);
        assert_eq!(world.waiting("a0").1, message(delay), "at {at}");
    }
    world.run_until(635.0);
    let backed_off: Vec<_> = world.events.iter().filter(|e| e.reason == "BackOff").collect();
    assert_eq!(backed_off.len(), 7, "once per wait");
    assert!(backed_off.iter().all(|e| e.kind == EventKind::Warning && e.field_path == "spec.containers{a0}"));
    assert_eq!(backed_off[6].message, "Back-off restarting failed container a0 in pod p_d(u1)");
    assert_eq!(backed_off[6].count, 7);
}

// spec: RESTART-05
#[test]
fn node_maximum_caps_every_delay() {
    for (max, expected) in [
        (1, [0.0, 0.0, 1.0, 2.0, 3.0]),
        (5, [0.0, 0.0, 5.0, 10.0, 15.0]),
        (15, [0.0, 0.0, 10.0, 25.0, 40.0]),
        (300, [0.0, 0.0, 10.0, 30.0, 70.0]),
    ] {
        let config = NodeConfig { crash_loop: BackoffConfig::standard(Some(secs(max))), ..NodeConfig::default() };
        let spec = pod(Always, vec![], vec![container("a0")]);
        let mut world = World::configured(config, spec, &[("a0", exits(0, 1))]);
        world.run_until(75.0);
        assert_eq!(world.starts("a0")[..5], expected, "{max} s");
    }
}

// spec: RESTART-07
#[test]
fn container_policy_overrides_pod_policy() {
    for (pod_policy, own, code, again) in [
        (Always, Never, 1, false),
        (Always, OnFailure, 0, false),
        (Never, Always, 0, true),
        (Never, OnFailure, 1, true),
        (OnFailure, Never, 1, false),
        (OnFailure, Always, 0, true),
    ] {
        assert_eq!(
            starts_of(pod_policy, own_policy("a0", own), code) > 1,
            again,
            "{own:?} in a pod with {pod_policy:?}, {code}"
        );
    }
}

// spec: RESTART-07
#[test]
fn phase_follows_container_policies() {
    let spec = pod(Always, vec![], vec![own_policy("a0", Never), own_policy("a1", OnFailure)]);
    let mut world = World::with(spec, &[("a0", exits(2, 0)), ("a1", exits(4, 0))]);
    world.run_until(4.0);
    assert_eq!(world.phase(), Phase::Succeeded);

    let spec = pod(Never, vec![own_policy("i0", OnFailure)], vec![container("a0")]);
    let mut world = World::with(spec, &[("i0", instance_runs(&[(1, 1), (1, 0)]))]);
    world.run_until(10.0);
    assert_eq!(world.starts("i0"), [0.0, 1.0]);
    assert_eq!(world.phase(), Phase::Running);
}

// spec: RESTART-08
#[test]
fn first_matching_rule_wins_else_policy_applies() {
    use ExitCodeOperator::{In, NotIn};
    let container = |policy, rules: &[RestartRule]| with_rules("a0", policy, rules);
    let retriable = [restart_on(In, &[42, 43])];
    assert!(starts_of(Never, container(Never, &retriable), 42) > 1);
    assert_eq!(starts_of(Never, container(Never, &retriable), 1), 1, "no match: Never");
    assert_eq!(starts_of(Always, container(Never, &retriable), 0), 1, "no match: its own policy, not the pod's");
    assert!(starts_of(Never, container(OnFailure, &retriable), 1) > 1, "no match: OnFailure");
    let all_but = [restart_on(NotIn, &[0, 7])];
    assert!(starts_of(Never, container(Never, &all_but), 1) > 1);
    assert_eq!(starts_of(Never, container(Never, &all_but), 7), 1);
    let several = [restart_on(In, &[1]), restart_on(In, &[2])];
    assert!(starts_of(Never, container(Never, &several), 2) > 1);
}

// spec: RESTART-08
#[test]
fn rules_are_ignored_without_container_policy() {
    let rules = vec![restart_on(ExitCodeOperator::In, &[1])];
    let bare = ContainerSpec { restart_policy_rules: rules, ..container("a0") };
    assert_eq!(starts_of(Never, bare, 1), 1);
}

// spec: RESTART-08, RESTART-02
#[test]
fn rule_restart_backs_off_and_keeps_pod_running() {
    let spec = pod(Never, vec![], vec![with_rules("a0", Never, &[restart_on(ExitCodeOperator::In, &[42])])]);
    let script = instance_runs(&[(1, 42), (1, 42), (1, 42), (1, 0)]);
    let mut world = World::with(spec, &[("a0", script)]);
    world.run_until(11.0);
    assert_eq!(world.waiting("a0").0, "CrashLoopBackOff");
    assert_eq!(world.phase(), Phase::Running);
    world.run_until(60.0);
    assert_eq!(world.starts("a0"), [0.0, 1.0, 12.0, 33.0]);
    assert_eq!(world.phase(), Phase::Succeeded);
}

// spec: RESTART-08
#[test]
fn rules_apply_to_init_containers() {
    let init = with_rules("i0", Never, &[restart_on(ExitCodeOperator::In, &[42])]);
    for (code, starts, phase) in [(42, 2, Phase::Running), (1, 1, Phase::Failed)] {
        let spec = pod(Never, vec![init.clone()], vec![container("a0")]);
        let mut world = World::with(spec, &[("i0", instance_runs(&[(1, code), (1, 0)]))]);
        world.run_until(60.0);
        assert_eq!((world.starts("i0").len(), world.phase()), (starts, phase), "exit {code}");
    }
}

/// Returns a pod whose container fails the probe permanently (liveness after 15 s) and exits with `code` on TERM.
fn probed(policy: RestartPolicy, kind: ProbeKind, code: i32) -> World {
    let mut a0 = container("a0");
    match kind {
        ProbeKind::Startup => a0.startup_probe = Some(probe(Handler::Exec)),
        _ => a0.liveness_probe = Some(probe(Handler::Exec)),
    }
    let from = if kind == ProbeKind::Startup { 0 } else { 15 };
    let script = Script {
        probes: vec![(kind, secs(from), secs(100_000), ProbeOutcome::Failure)],
        on_signal: OnSignal::Ends(secs(1), Outcome::Code(code)),
        ..Script::default()
    };
    World::with(pod(policy, vec![], vec![a0]), &[("a0", script)])
}

// spec: RESTART-10, PROBE-04
#[test]
fn probe_kill_counts_as_failure_for_restart_policy() {
    for kind in [ProbeKind::Liveness, ProbeKind::Startup] {
        // Probes at 0, 10, 20, …: the third failure that counts is at 40 (liveness) or 30 (startup).
        let killed = if kind == ProbeKind::Startup { 30.0 } else { 40.0 };
        for (policy, code, again) in [
            (Always, 0, true),
            (Always, 1, true),
            (OnFailure, 0, true),
            (OnFailure, 1, true),
            (Never, 0, false),
            (Never, 1, false),
        ] {
            let mut world = probed(policy, kind, code);
            world.run_until(killed + 5.0);
            assert_eq!(world.signals("a0"), [killed], "{kind:?} {policy:?} {code}");
            let starts: &[f64] = if again { &[0.0, killed + 1.0] } else { &[0.0] };
            assert_eq!(world.starts("a0"), starts, "{kind:?} {policy:?} {code}");
            let phase = match (again, code) {
                (true, _) => Phase::Running,
                (false, 0) => Phase::Succeeded,
                (false, _) => Phase::Failed,
            };
            assert_eq!(world.phase(), phase, "{kind:?} {policy:?} {code}");
        }
    }
}

// spec: RESTART-10
#[test]
fn pod_is_running_during_backoff_after_probe_kill() {
    let mut world = probed(OnFailure, ProbeKind::Startup, 0);
    // It is signalled at 30, restarts at 31 and is signalled again at 61, after which it backs off for 10 s.
    world.run_until(65.0);
    assert_eq!(world.waiting("a0").0, "CrashLoopBackOff");
    assert_eq!(world.phase(), Phase::Running);
    assert_eq!(world.condition("Ready").reason, "ContainersNotReady");
    world.run_until(72.0);
    assert_eq!(world.starts("a0"), [0.0, 31.0, 72.0]);
}

// spec: RESTART-11
#[test]
fn restarts_are_unlimited() {
    let spec = pod(Always, vec![sidecar("s0")], vec![container("a0")]);
    let mut world = World::with(spec, &[("s0", exits(0, 1)), ("a0", exits(0, 1))]);
    let days = 3.0 * 24.0 * 3600.0;
    world.run_until(days);
    for name in ["s0", "a0"] {
        let starts = world.starts(name);
        assert!(starts.len() > 800, "{name} was started {} times", starts.len());
        assert!(starts.last().is_some_and(|last| days - last <= 300.0));
        assert_eq!(world.container(name).restart_count as usize, starts.len() - 1);
    }
}

// spec: RESTART-12
#[test]
fn backwards_time_does_not_change_delays() {
    let mut world = World::with(pod(Always, vec![], vec![container("a0")]), &[("a0", exits(1, 1))]);
    world.run_until(5.0);
    let (wake, status) = (world.node.next_wake(), world.status());
    assert_eq!(wake, Some(Instant::from_secs(1012)));
    // Simulates a clock that was set back.
    for now in [Instant::ZERO, Instant::from_secs(900)] {
        world.node.advance(now);
        assert_eq!(world.node.poll_action(), None);
        assert_eq!(world.node.next_wake(), wake);
    }
    assert_eq!(world.status(), status);
    world.run_until(12.0);
    assert_eq!(world.starts("a0"), [0.0, 1.0, 12.0]);
    assert_eq!(Instant::ZERO.saturating_since(world.now), Duration::ZERO, "no age is negative");
}

// spec: RESTART-02
#[test]
fn overdue_backoff_restarts_container_on_wake() {
    let mut world = World::with(pod(Always, vec![], vec![container("a0")]), &[("a0", exits(1, 1))]);
    world.run_until(5.0);
    world.oversleep(4000.0);
    world.run_for(0.0);
    assert_eq!(world.starts("a0"), [0.0, 1.0, 4000.0]);
}

#[test]
fn start_failure_is_retried_according_to_policy() {
    let fails = Life::StartFails("RunContainerError", "no entry point");
    let script = Script { instance_runs: vec![fails, Life::Forever], ..Script::default() };
    let mut world = World::with(pod(Always, vec![], vec![container("a0")]), &[("a0", script.clone())]);
    world.run_until(9.0);
    assert_eq!(world.waiting("a0"), ("RunContainerError".into(), "no entry point".into()));
    world.run_until(10.0);
    assert!(world.is_running("a0"));
    assert_eq!(world.container("a0").restart_count, 1);

    // Under Never the start failure is final, and the other container keeps running.
    let spec = pod(Never, vec![], vec![container("a0"), container("a1")]);
    let mut world = World::with(spec, &[("a0", script), ("a1", exits(60, 0))]);
    world.run_until(30.0);
    assert_eq!((world.terminated("a0").exit_code, &*world.terminated("a0").reason), (128, "StartError"));
    assert_eq!(world.starts("a0"), [0.0]);
    world.run_until(60.0);
    assert_eq!(world.phase(), Phase::Failed);
}

// spec: RESTART-06
#[test]
fn reduced_backoff_delays_and_node_maximum() {
    let starts = |max: Option<u64>, until| {
        let config = NodeConfig { crash_loop: BackoffConfig::reduced(max.map(secs)), ..NodeConfig::default() };
        let mut world = World::configured(config, pod(Always, vec![], vec![container("a0")]), &[("a0", exits(0, 1))]);
        world.run_until(until);
        world.starts("a0")
    };
    assert_eq!(starts(None, 190.0), [0.0, 0.0, 1.0, 3.0, 7.0, 15.0, 31.0, 63.0, 123.0, 183.0]);
    assert_eq!(starts(Some(3), 12.0), [0.0, 0.0, 1.0, 3.0, 6.0, 9.0, 12.0]);
    assert_eq!(starts(Some(300), 260.0)[8..], [127.0, 255.0], "above 60 s with a higher node maximum");
}

// spec: RESTART-08
#[test]
fn rules_apply_after_liveness_kill() {
    let world = |apps: &[&str], signal| {
        let watched = ContainerSpec {
            liveness_probe: Some(probe(Handler::Exec)),
            ..with_rules("a0", Never, &[restart_on(ExitCodeOperator::In, &[143])])
        };
        let failing = Script {
            probes: vec![(ProbeKind::Liveness, secs(0), secs(1000), ProbeOutcome::Failure)],
            on_signal: OnSignal::Ends(secs(1), signal),
            ..Script::default()
        };
        let others = apps.iter().map(|name| container(name));
        let spec = pod(Never, vec![sidecar("s0")], std::iter::once(watched).chain(others).collect());
        let mut world = World::with(spec, &[("a0", failing)]);
        world.run_until(100.0);
        world
    };
    for apps in [&["a1"][..], &[]] {
        let world = world(apps, Outcome::Signal(15));
        assert_eq!(world.starts("a0")[..3], [0.0, 31.0, 72.0], "beside {apps:?}");
        assert_eq!((world.phase(), world.starts("s0")), (Phase::Running, vec![0.0]), "beside {apps:?}");
    }
    let ends_otherwise = world(&[], Outcome::Code(3));
    assert_eq!(ends_otherwise.starts("a0"), [0.0]);
    assert_eq!((ends_otherwise.phase(), ends_otherwise.signals("s0")), (Phase::Failed, vec![31.0]));
}
