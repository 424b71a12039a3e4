//! Probes of a program that is still starting.

use husk_core::io::{Outcome, ProbeOutcome};
use husk_core::spec::ProbeKind::{self, Liveness, Readiness, Startup};
use husk_core::spec::RestartPolicy::Always;
use husk_core::spec::{Handler, Probe};

use super::probe::{fails, with_probes, world};
use crate::world::{Life, OnSignal, Script, World, probe, secs};

fn probed(kind: ProbeKind, initial_delay_seconds: u32, failure_threshold: u32, script: Script) -> World {
    let timing = Probe { initial_delay_seconds, failure_threshold, ..probe(Handler::Exec) };
    world(Always, with_probes(&[(kind, timing)]), script)
}

// spec: PROBE-04
#[test]
fn first_failure_counts_after_a_period_or_a_longer_delay() {
    for kind in [Liveness, Startup] {
        for (delay, threshold, allowed) in [(0, 1, 10.0), (0, 2, 20.0), (5, 1, 10.0), (10, 1, 10.0), (15, 2, 25.0)] {
            let mut world = probed(kind, delay, threshold, fails(kind, 0, 1000));
            world.run_until(2.0 * allowed);

            assert_eq!(world.signals("a0"), [allowed, 2.0 * allowed], "{kind:?}, delay {delay}");
            assert_eq!(world.events("Unhealthy").len(), 2 * threshold as usize);
        }
    }
}

// spec: PROBE-04
#[test]
fn early_run_does_not_count_if_it_fails_late() {
    let mut world = probed(Liveness, 0, 1, Script { probe_delay: secs(12), ..fails(Liveness, 0, 1000) });
    world.run_until(30.0);

    assert_eq!(world.signals("a0"), [24.0]);
}

// spec: PROBE-04
#[test]
fn liveness_gets_a_period_after_the_startup_probe() {
    let strict = Probe { failure_threshold: 1, ..probe(Handler::Exec) };
    let mut script = fails(Startup, 0, 15);
    script.probes.push((Liveness, secs(0), secs(1000), ProbeOutcome::Failure));

    let mut world = world(Always, with_probes(&[(Startup, probe(Handler::Exec)), (Liveness, strict)]), script);
    world.run_until(35.0);

    assert_eq!(world.signals("a0"), [30.0]);
}

// spec: PROBE-07
#[test]
fn failures_of_a_crashed_instance_do_not_count_for_the_next() {
    let instance_runs = vec![Life::Exit(secs(15), Outcome::Code(1)), Life::Forever];
    let mut world = probed(Startup, 10, 2, Script { instance_runs, ..fails(Startup, 0, 1000) });
    world.run_until(40.0);

    assert_eq!(world.signals("a0"), [35.0]);
}

// spec: PROBE-15
#[test]
fn readiness_is_retried_during_its_first_period() {
    for delay in [0, 5] {
        let mut world = probed(Readiness, delay, 3, fails(Readiness, 0, 1000));
        world.run_until(29.0);

        let expected = [0.0, 1.0, 2.0, 4.0, 8.0, 10.0, 20.0].map(|at| at + f64::from(delay));
        assert_eq!(world.probes("a0", Readiness), expected);
    }
}

// spec: PROBE-15
#[test]
fn quick_server_is_ready_after_a_second_without_a_warning() {
    let mut world = probed(Readiness, 0, 3, fails(Readiness, 0, 1));
    world.run_until(1.0);
    assert!(world.container("a0").ready);

    world.run_until(25.0);
    assert_eq!(world.probes("a0", Readiness), [0.0, 1.0, 11.0, 21.0]);
    assert!(world.events("Unhealthy").is_empty());
}

// spec: PROBE-05
#[test]
fn deletion_during_startup_does_not_make_the_container_ready() {
    let mut world = probed(Startup, 0, 3, Script { on_signal: OnSignal::Ignores, ..fails(Startup, 0, 1000) });
    world.run_until(5.0);
    world.delete(None);
    world.run_until(30.0);

    assert!(world.is_running("a0") && !world.container("a0").ready);
    assert!(!world.container("a0").started);
}
