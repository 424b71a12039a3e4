use husk_core::event::EventKind;
use husk_core::io::{Hook, Input, InstanceRef, Outcome, ProbeOutcome};
use husk_core::spec::RestartPolicy::{Always, Never};
use husk_core::spec::{ContainerSpec, Handler, Probe, ProbeKind, RestartPolicy};
use husk_core::status::{ConditionStatus, Phase};
use husk_core::time::Instant;
use husk_core::{Action, NodeConfig};

use crate::world::{Life, OnSignal, Script, World, container, exits, pod, probe, secs};

use ProbeKind::{Liveness, Readiness, Startup};

pub(super) fn with_probes(kinds: &[(ProbeKind, Probe)]) -> ContainerSpec {
    let mut a0 = container("a0");
    for (kind, probe) in kinds {
        let field = match kind {
            Liveness => &mut a0.liveness_probe,
            Readiness => &mut a0.readiness_probe,
            Startup => &mut a0.startup_probe,
        };
        *field = Some(probe.clone());
    }
    a0
}

fn with_default_probes(kinds: &[ProbeKind]) -> ContainerSpec {
    with_probes(&kinds.iter().map(|kind| (*kind, probe(Handler::Exec))).collect::<Vec<_>>())
}

fn probe_results(list: &[(ProbeKind, u64, u64, ProbeOutcome)]) -> Script {
    let probes = list.iter().map(|(kind, from, to, outcome)| (*kind, secs(*from), secs(*to), *outcome)).collect();
    Script { probes, ..Script::default() }
}

pub(super) fn fails(kind: ProbeKind, from: u64, to: u64) -> Script {
    probe_results(&[(kind, from, to, ProbeOutcome::Failure)])
}

pub(super) fn world(policy: RestartPolicy, a0: ContainerSpec, script: Script) -> World {
    World::with(pod(policy, vec![], vec![a0]), &[("a0", script)])
}

fn is_ready(world: &World) -> bool {
    let ready = world.condition("Ready").status == ConditionStatus::True;
    assert_eq!(ready, world.container("a0").ready);
    ready
}

// spec: PROBE-03
#[test]
fn startup_gates_other_probes_until_it_succeeds() {
    let script = fails(Startup, 0, 15);
    let mut world = world(Always, with_default_probes(&[Liveness, Readiness, Startup]), script);
    world.run_until(19.9);
    assert!(!world.container("a0").started);
    world.run_until(45.0);
    assert!(world.container("a0").started);
    assert_eq!(world.probes("a0", Startup), [0.0, 10.0, 20.0]);
    assert_eq!(world.probes("a0", Liveness), [20.0, 30.0, 40.0]);
    assert_eq!(world.probes("a0", Readiness), [20.0, 30.0, 40.0]);
}

// spec: PROBE-03
#[test]
fn initial_delays_start_after_startup_succeeds() {
    let delayed = Probe { initial_delay_seconds: 7, ..probe(Handler::Exec) };
    let a0 = with_probes(&[(Startup, probe(Handler::Exec)), (Liveness, delayed.clone()), (Readiness, delayed)]);
    let mut world = world(Always, a0, fails(Startup, 0, 15));
    world.run_until(40.0);
    assert_eq!(world.probes("a0", Startup), [0.0, 10.0, 20.0]);
    assert_eq!(world.probes("a0", Liveness), [27.0, 37.0]);
    assert_eq!(world.probes("a0", Readiness), [27.0, 37.0]);
}

// spec: PROBE-03
#[test]
fn startup_runs_again_in_the_next_instance() {
    let script =
        Script { instance_runs: vec![Life::Exit(secs(15), Outcome::Code(1)), Life::Forever], ..Script::default() };
    let mut world = world(Always, with_default_probes(&[Liveness, Startup]), script);
    world.run_until(40.0);
    assert_eq!(world.starts("a0"), [0.0, 15.0]);
    assert_eq!(world.probes("a0", Startup), [0.0, 15.0]);
    assert_eq!(world.probes("a0", Liveness), [0.0, 10.0, 15.0, 25.0, 35.0]);
}

// spec: PROBE-03
#[test]
fn every_instance_has_its_own_initial_delays() {
    let late = Probe { initial_delay_seconds: 4, ..probe(Handler::Exec) };
    let a0 = with_probes(&[(Startup, late.clone()), (Liveness, late)]);
    let script =
        Script { instance_runs: vec![Life::Exit(secs(15), Outcome::Code(1)), Life::Forever], ..Script::default() };
    let mut world = world(Always, a0, script);
    world.run_until(24.0);
    assert_eq!(world.probes("a0", Startup), [4.0, 19.0]);
    assert_eq!(world.probes("a0", Liveness), [8.0, 23.0]);
}

// spec: PROBE-04
#[test]
fn consecutive_failures_kill_the_container() {
    for (kind, from, killed, word) in [(Liveness, 15, 40.0, "liveness"), (Startup, 0, 30.0, "startup")] {
        let mut world = world(Always, with_default_probes(&[kind]), fails(kind, from, 1000));
        world.run_until(killed - 0.1);
        assert!(world.signals("a0").is_empty());
        world.run_until(killed);
        assert_eq!(world.signals("a0"), [killed]);
        let unhealthy: Vec<_> = world.events.iter().filter(|e| e.reason == "Unhealthy").take(3).collect();
        assert_eq!(unhealthy.len(), 3);
        assert!(unhealthy.iter().all(|e| e.kind == EventKind::Warning && e.field_path == "spec.containers{a0}"));
        assert_eq!(unhealthy[2].message, format!("{} probe failed: as scripted", kind.as_str()));
        assert_eq!(unhealthy[2].count, 3);
        assert_eq!(world.events("Killing"), [format!("Container a0 failed {word} probe, will be restarted")]);
        assert_eq!(world.starts("a0"), [0.0, killed]);
        assert_eq!(world.container("a0").restart_count, 1);
    }
}

// spec: PROBE-04
#[test]
fn probe_kill_fails_pod_under_never() {
    let mut world = world(Never, with_default_probes(&[Liveness]), fails(Liveness, 15, 1000));
    world.run_until(60.0);
    assert_eq!(world.events("Killing"), ["Container a0 failed liveness probe"]);
    assert_eq!(world.phase(), Phase::Failed);
    assert_eq!(world.terminated("a0").exit_code, 143);
}

// spec: PROBE-04
#[test]
fn probe_grace_period_applies_to_its_kill() {
    for (probe_grace, policy, grace) in [
        (None, Always, 30.0),
        (Some(5), Always, 5.0),
        (Some(5), Never, 5.0),
        (Some(60), Always, 60.0),
        (Some(1), Always, 2.0),
    ] {
        for kind in [Liveness, Startup] {
            let strict =
                Probe { termination_grace_period_seconds: probe_grace, failure_threshold: 1, ..probe(Handler::Exec) };
            let script = Script { on_signal: OnSignal::Ignores, ..fails(kind, 0, 1000) };
            let mut world = world(policy, with_probes(&[(kind, strict)]), script);
            world.run_until(10.0 + grace - 0.1);
            assert!(world.kills("a0").is_empty());
            world.run_until(10.0 + grace);
            assert_eq!(
                (world.signals("a0")[0], world.kills("a0")),
                (10.0, vec![10.0 + grace]),
                "{probe_grace:?} {kind:?} {policy:?}"
            );
        }
    }
}

// spec: PROBE-04
#[test]
fn nonconsecutive_failures_do_not_kill() {
    let script = probe_results(&[
        (Liveness, 5, 25, ProbeOutcome::Failure),
        (Liveness, 35, 55, ProbeOutcome::Failure),
        (Liveness, 65, 85, ProbeOutcome::Failure),
    ]);
    let mut world = world(Always, with_default_probes(&[Liveness]), script);
    world.run_until(200.0);
    assert_eq!(world.starts("a0"), [0.0]);
    assert_eq!(world.events("Unhealthy").len(), 6);
    assert!(world.events("Killing").is_empty());
}

// spec: PROBE-05
#[test]
fn readiness_toggles_ready_without_restart() {
    let mut world = world(Always, with_default_probes(&[Readiness]), fails(Readiness, 15, 65));
    world.run_until(0.0);
    assert!(is_ready(&world));
    world.run_until(39.9);
    assert!(is_ready(&world), "two failures are below the threshold");
    world.run_until(40.0);
    assert!(!is_ready(&world));
    let ready = world.condition("Ready");
    assert_eq!((&*ready.reason, &*ready.message), ("ContainersNotReady", "containers with unready status: [a0]"));
    world.run_until(69.9);
    assert!(!is_ready(&world));
    world.run_until(70.0);
    assert!(is_ready(&world));
    assert_eq!(world.starts("a0"), [0.0]);
    assert!(world.signals("a0").is_empty());
    assert_eq!(world.events("Unhealthy").len(), 5);
    assert_eq!(world.events("Unhealthy")[0], "Readiness probe failed: as scripted");
}

// spec: PROBE-05
#[test]
fn success_needs_its_threshold_too() {
    let two_successes = Probe { success_threshold: 2, ..probe(Handler::Exec) };
    let mut world = world(Always, with_probes(&[(Readiness, two_successes)]), fails(Readiness, 0, 15));
    world.run_until(29.9);
    assert!(!is_ready(&world));
    world.run_until(30.0);
    assert!(is_ready(&world));
}

// spec: PROBE-05
#[test]
fn only_readiness_is_probed_after_deletion() {
    let script = Script {
        on_signal: OnSignal::Ignores,
        ..probe_results(&[(Readiness, 25, 1000, ProbeOutcome::Failure), (Liveness, 25, 1000, ProbeOutcome::Failure)])
    };
    let mut a0 = with_default_probes(&[Liveness, Readiness]);
    a0.readiness_probe.as_mut().expect("it has one").failure_threshold = 1;
    let mut world = world(Always, a0, script);
    world.run_until(22.0);
    world.delete(None);
    world.run_until(29.9);
    assert!(world.container("a0").ready);
    world.run_until(51.9);
    assert!(!world.container("a0").ready, "it fails from 30 on");
    assert_eq!(world.probes("a0", Readiness), [0.0, 10.0, 20.0, 30.0, 40.0, 50.0]);
    assert_eq!(world.probes("a0", Liveness), [0.0, 10.0, 20.0]);
    assert_eq!(world.signals("a0"), [22.0]);
    world.run_until(60.0);
    assert_eq!(world.kills("a0"), [52.0]);
    assert!(world.is_gone());
}

// spec: PROBE-05
#[test]
fn only_readiness_is_probed_after_deadline() {
    let mut spec = pod(Always, vec![], vec![with_default_probes(&[Liveness, Readiness])]);
    spec.active_deadline_seconds = Some(22);
    let script = Script { on_signal: OnSignal::Ignores, ..Script::default() };
    let mut world = World::with(spec, &[("a0", script)]);
    world.run_until(60.0);
    assert_eq!(world.probes("a0", Liveness), [0.0, 10.0, 20.0]);
    assert_eq!(world.probes("a0", Readiness), [0.0, 10.0, 20.0, 30.0, 40.0, 50.0]);
}

// spec: PROBE-05
#[test]
fn startup_probe_stops_on_termination() {
    let script = Script { on_signal: OnSignal::Ignores, ..fails(Startup, 0, 1000) };
    let mut world = world(Always, with_default_probes(&[Startup]), script);
    world.run_until(5.0);
    world.delete(None);
    world.run_until(34.0);
    assert_eq!(world.probes("a0", Startup), [0.0]);
    assert_eq!(world.events("Killing"), ["Stopping container a0"]);
}

// spec: PROBE-06
#[test]
fn initial_verdicts_depend_on_probe_kind() {
    let late = Probe { initial_delay_seconds: 20, ..probe(Handler::Exec) };
    let a0 = with_probes(&[(Liveness, late.clone()), (Readiness, late.clone())]);
    let mut one = world(Always, a0, Script::default());
    one.run_until(19.9);
    assert_eq!(one.node.probe_verdict(&one.uid, "a0", Readiness), Some(false));
    assert_eq!(one.node.probe_verdict(&one.uid, "a0", Liveness), Some(true));
    assert!(!is_ready(&one));
    assert!(one.container("a0").started);
    assert!(one.signals("a0").is_empty());
    one.run_until(20.0);
    assert!(is_ready(&one));

    let mut other = world(Always, with_probes(&[(Startup, late)]), Script::default());
    other.run_until(19.9);
    assert_eq!(other.node.probe_verdict(&other.uid, "a0", Startup), None);
    assert!(!other.container("a0").started && !is_ready(&other));
    assert!(other.is_running("a0"));
    assert!(other.signals("a0").is_empty(), "Unknown does not kill the container");
    other.run_until(20.0);
    assert!(other.container("a0").started && is_ready(&other));
}

// spec: PROBE-06
#[test]
fn probe_error_does_not_change_verdict() {
    let broken = |kind| probe_results(&[(kind, 5, 1000, ProbeOutcome::Error)]);
    let mut readiness = world(Always, with_default_probes(&[Readiness]), broken(Readiness));
    readiness.run_until(100.0);
    assert!(is_ready(&readiness));
    let first: Vec<_> = readiness.probes("a0", Readiness).into_iter().take(7).collect();
    assert_eq!(first, [0.0, 10.0, 10.0, 10.0, 20.0, 20.0, 20.0], "three tries, then a period later");
    let events = readiness.events("Unhealthy");
    assert_eq!(events.len(), 10, "once per round");
    assert_eq!(events[0], "Readiness probe errored and resulted in unknown state: as scripted");

    let mut liveness = world(Always, with_default_probes(&[Liveness]), broken(Liveness));
    liveness.run_until(1000.0);
    assert_eq!(liveness.starts("a0"), [0.0]);
}

// spec: PROBE-07
#[test]
fn failure_count_resets_after_kill() {
    let strict = Probe { period_seconds: 5, ..probe(Handler::Exec) };
    let mut world = world(Always, with_probes(&[(Liveness, strict)]), fails(Liveness, 0, 1000));
    world.run_until(31.0);
    // The probes at 5, 10 and 15 kill the first instance. The second starts at 15 and gets three probes of its own.
    assert_eq!(world.signals("a0"), [15.0, 30.0]);
    assert_eq!(world.probes("a0", Liveness), [0.0, 5.0, 10.0, 15.0, 15.0, 20.0, 25.0, 30.0]);
}

// spec: PROBE-07
#[test]
fn verdict_holds_until_next_instance() {
    let script = Script { on_signal: OnSignal::Ignores, ..fails(Liveness, 15, 1000) };
    let mut world = world(Always, with_default_probes(&[Liveness]), script);
    world.run_until(69.9);
    assert_eq!(world.signals("a0"), [40.0]);
    assert_eq!(world.probes("a0", Liveness), [0.0, 10.0, 20.0, 30.0, 40.0], "not while it is being stopped");
    assert_eq!(world.node.probe_verdict(&world.uid, "a0", Liveness), Some(false));
    world.run_until(70.0);
    assert_eq!(world.starts("a0"), [0.0, 70.0]);
    assert_eq!(world.node.probe_verdict(&world.uid, "a0", Liveness), Some(true));
}

// spec: PROBE-07
#[test]
fn readiness_resets_for_next_instance() {
    let late = Probe { initial_delay_seconds: 3, ..probe(Handler::Exec) };
    let script =
        Script { instance_runs: vec![Life::Exit(secs(20), Outcome::Code(1)), Life::Forever], ..Script::default() };
    let mut world = world(Always, with_probes(&[(Readiness, late)]), script);
    world.run_until(19.9);
    assert!(is_ready(&world));
    world.run_until(22.9);
    assert!(world.is_running("a0"));
    assert!(!is_ready(&world));
    world.run_until(23.0);
    assert!(is_ready(&world));
}

// spec: PROBE-07
#[test]
fn stopped_container_is_not_probed_and_fails_probes() {
    let mut world = world(Always, with_default_probes(&[Liveness, Readiness]), exits(3, 1));
    world.run_until(7.0);
    assert_eq!(world.waiting("a0").0, "CrashLoopBackOff");
    assert_eq!(world.node.probe_verdict(&world.uid, "a0", Readiness), Some(false));
    assert_eq!(world.node.probe_verdict(&world.uid, "a0", Liveness), Some(false));
    world.run_until(200.0);
    assert_eq!(world.probes("a0", Readiness), world.starts("a0"), "once per instance: it lives for 3 s");
}

// spec: PROBE-08
#[test]
fn without_a_probe_a_running_container_is_started_and_ready() {
    let slow = Script { start_delay: secs(3), ..Script::default() };
    let mut world = world(Always, container("a0"), slow);
    world.run_until(2.9);
    assert!(!world.container("a0").started && !is_ready(&world));
    world.run_until(3.0);
    assert!(world.container("a0").started && is_ready(&world));
    assert!(world.times_of_actions(|a| matches!(a, Action::RunProbe { .. })).is_empty());
}

// spec: PROBE-08
#[test]
fn liveness_probe_does_not_affect_readiness() {
    let mut world = world(Always, with_default_probes(&[Liveness]), Script::default());
    world.run_until(0.0);
    assert!(is_ready(&world), "a liveness probe does not hold back readiness");
    assert!(world.container("a0").started);
}

// spec: PROBE-15
#[test]
fn readiness_is_probed_immediately_once_started() {
    let mut one =
        world(Always, with_default_probes(&[Readiness]), Script { start_delay: secs(2), ..Script::default() });
    one.run_until(2.0);
    assert_eq!(one.probes("a0", Readiness), [2.0]);
    assert!(is_ready(&one));

    let slow = Probe { period_seconds: 60, ..probe(Handler::Exec) };
    let a0 = with_probes(&[(Startup, probe(Handler::Exec)), (Readiness, slow)]);
    let mut other = world(Always, a0, fails(Startup, 0, 15));
    other.run_until(20.0);
    assert_eq!(other.probes("a0", Readiness), [20.0]);
    assert!(is_ready(&other));
}

// spec: PROBE-14
#[test]
fn probes_are_spread_at_node_start() {
    let delayed = Probe { initial_delay_seconds: 3, ..probe(Handler::Exec) };
    let names: Vec<_> = (0..40).map(|number| format!("a{number}")).collect();
    let containers = |spec: &ContainerSpec| {
        let named = |name: &String| ContainerSpec { name: name.as_str().into(), ..spec.clone() };
        names.iter().map(named).collect::<Vec<_>>()
    };
    let scripts: Vec<_> = names.iter().map(|name| (&**name, Script::default())).collect();
    for (spec, delay) in [(with_default_probes(&[Readiness]), 0.0), (with_probes(&[(Readiness, delayed)]), 3.0)] {
        let config = NodeConfig { spread_probes_after: Some(Instant::from_secs(998)), ..NodeConfig::default() };
        let mut world = World::configured(config, pod(Always, vec![], containers(&spec)), &scripts);
        world.run_until(60.0);
        let mut firsts: Vec<f64> = names.iter().map(|name| world.probes(name, Readiness)[0] - delay).collect();
        firsts.sort_by(f64::total_cmp);
        // The first probes fall within the first period, and each quarter of it gets a plausible share for an even
        // spread.
        assert!(firsts[0] >= 0.0 && firsts[39] < 10.0, "{firsts:?}");
        for quarter in [0.0, 2.5, 5.0, 7.5] {
            let count = firsts.iter().filter(|at| (quarter..quarter + 2.5).contains(*at)).count();
            assert!((3..=20).contains(&count), "{count} in the quarter after {quarter}");
        }
        // Each probe keeps its offset.
        for name in &names {
            let all = world.probes(name, Readiness);
            assert!(all.windows(2).all(|pair| (pair[1] - pair[0] - 10.0).abs() < 1e-6), "{all:?}");
        }
    }
}

// spec: PROBE-14
#[test]
fn later_containers_are_probed_immediately() {
    let config = NodeConfig { spread_probes_after: Some(Instant::from_secs(990)), ..NodeConfig::default() };
    let mut world = World::configured(config, pod(Always, vec![], vec![with_default_probes(&[Readiness])]), &[]);
    world.run_until(1.0);
    assert_eq!(world.probes("a0", Readiness), [0.0]);
}

#[test]
fn probe_period_does_not_drift() {
    let timing = Probe { initial_delay_seconds: 2, period_seconds: 3, ..probe(Handler::Exec) };
    for (takes, expected) in [(0, [2.0, 5.0, 8.0, 11.0]), (1, [2.0, 5.0, 8.0, 11.0]), (4, [2.0, 6.0, 10.0, 14.0])] {
        let script = Script { probe_delay: secs(takes), ..Script::default() };
        let mut world = world(Always, with_probes(&[(Liveness, timing.clone())]), script);
        world.run_until(14.5);
        assert_eq!(world.probes("a0", Liveness)[..4], expected, "a probe takes {takes} s");
    }
}

#[test]
fn initial_delay_counts_from_start_not_post_start() {
    let late = Probe { initial_delay_seconds: 5, ..probe(Handler::Exec) };
    let mut a0 = with_probes(&[(Liveness, late)]);
    a0.post_start = Some(Handler::Exec);
    for (hook, first) in [(3, 6.0), (9, 10.0)] {
        let hooks = [(Hook::PostStart, (secs(hook), Ok(())))].into();
        let script = Script { start_delay: secs(1), hooks, ..Script::default() };
        let mut world = world(Always, a0.clone(), script);
        world.run_until(12.0);
        assert_eq!(world.probes("a0", Liveness), [first]);
    }
}

#[test]
fn probe_action_carries_timeout() {
    let long_timeout = Probe { timeout_seconds: 7, ..probe(Handler::Exec) };
    let mut world = world(Always, with_probes(&[(Readiness, long_timeout)]), Script::default());
    world.run_until(1.0);
    let timeouts = world.actions.iter().filter_map(|(_, action)| match action {
        Action::RunProbe { timeout, .. } => Some(*timeout),
        _ => None,
    });
    assert_eq!(Vec::from_iter(timeouts), [secs(7)]);
}

#[test]
fn stale_probe_results_are_ignored() {
    let script = Script { probe_delay: secs(1000), ..exits(30, 1) };
    let strict = Probe { initial_delay_seconds: 10, failure_threshold: 1, ..probe(Handler::Exec) };
    let mut world = world(Always, with_probes(&[(Liveness, strict)]), script);
    world.run_until(45.0);
    assert_eq!(world.starts("a0"), [0.0, 30.0]);
    let mut report_failure = |attempt, run| {
        let instance = InstanceRef { pod: "u1".into(), container: "a0".into(), attempt };
        let (result, message) = (ProbeOutcome::Failure, String::new());
        world.input(Input::ProbeResult { instance, kind: Liveness, run, result, message });
        world.signals("a0").len()
    };
    assert_eq!(report_failure(0, 0), 0, "another instance");
    assert_eq!(report_failure(1, 0), 0, "another run");
    assert_eq!(report_failure(1, 1), 1);
    assert_eq!(report_failure(1, 1), 1, "a duplicate result is ignored");
}

// spec: TERM-06
#[test]
fn removed_pod_is_not_probed() {
    let every = Probe { period_seconds: 1, ..probe(Handler::Exec) };
    let a0 = with_probes(&[(Readiness, every)]);
    let mut world = world(Always, a0, Script { on_signal: OnSignal::Ignores, ..Script::default() });
    world.run_until(4.5);
    // The next probe is due at exactly this instant.
    let delete = Input::DeleteRequested { pod: world.uid.clone(), grace_seconds: Some(0) };
    world.node.handle(Instant::from_secs(1005), delete);
    let actions: Vec<_> = std::iter::from_fn(|| world.node.poll_action()).collect();
    assert!(actions.iter().any(|action| matches!(action, Action::Signal { .. })));
    assert!(!actions.iter().any(|action| matches!(action, Action::RunProbe { .. })), "{actions:?}");
}
