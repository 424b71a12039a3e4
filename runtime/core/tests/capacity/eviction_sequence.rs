//! Sequencing of node-pressure evictions: when the next pod may be evicted (RES-09).

use std::time::Duration;

use husk_core::Input;
use husk_core::eviction::{PodUsage, Pressure, Shortage};
use husk_core::quantity::Quantity;
use husk_core::record::Interruption;
use husk_core::spec::PodSpec;
use husk_core::status::Phase;
use husk_core::time::Instant;

use crate::capacity::support::{pending_message, pod_requesting, world_with};
use crate::world::{OnSignal, Script, World, secs};

fn amount(text: &str) -> Quantity {
    Quantity::parse(text).expect("an amount")
}

/// Returns a shortage with the given usage per pod, measured at `as_of`.
fn shortage(usage: &[(&str, &str)], grace_seconds: Option<i64>, as_of: Instant) -> Shortage {
    let used = |(uid, used): &(&str, &str)| PodUsage {
        pod: (*uid).into(),
        total: amount(used),
        containers: vec![("a0".into(), amount(used))],
    };
    let usage = usage.iter().map(used).collect();
    Shortage { threshold: amount("100"), available: amount("50"), grace_seconds, as_of, usage }
}

/// Reports a shortage that is measured now and requires an eviction.
fn report_pressure(world: &mut World, pressure: Pressure, usage: &[(&str, &str)], grace_seconds: i64) {
    let shortage = shortage(usage, Some(grace_seconds), world.now);
    world.input(Input::Pressure { resource: pressure, shortage: Some(Box::new(shortage)) });
}

/// Returns the uids of the evicted pods, in order.
fn evicted(world: &World) -> Vec<String> {
    world.events.iter().filter(|event| event.reason == "Evicted").map(|event| event.pod.to_string()).collect()
}

const USAGE_OF_BOTH_PODS: [(&str, &str); 2] = [("u1", "80Mi"), ("u2", "70Mi")];

/// Returns a world with two running pods whose containers react to the stop signal with `on_signal`.
fn two_pods(on_signal: OnSignal) -> World {
    let mut world = world_with(&[]);
    world.script("a0", Script { on_signal, ..Script::default() });
    for (name, uid) in [("p", "u1"), ("q", "u2")] {
        world.apply(name, uid, PodSpec { termination_grace_period_seconds: Some(60), ..pod_requesting(&[]) });
    }
    world.run_until(1.0);
    world
}

// spec: RES-09
#[test]
fn next_eviction_waits_for_previous_teardown() {
    let mut world = two_pods(OnSignal::Ignores);
    world.teardown_delay = secs(10);
    // The containers are killed after 5 s, and the teardown finishes 10 s later.
    report_pressure(&mut world, Pressure::Memory, &USAGE_OF_BOTH_PODS, 5);
    for second in 2..16 {
        world.run_until(f64::from(second));
        for pressure in [Pressure::Memory, Pressure::Disk] {
            report_pressure(&mut world, pressure, &USAGE_OF_BOTH_PODS, 5);
        }
        assert_eq!(evicted(&world), ["u1"], "at {second}");
    }
    world.run_until(16.0);
    report_pressure(&mut world, Pressure::Memory, &USAGE_OF_BOTH_PODS, 5);
    assert_eq!(evicted(&world), ["u1", "u2"]);
    assert_eq!(world.node.last_evicted(), Some(&"u2".into()));
}

// spec: RES-09
#[test]
fn stale_measurement_evicts_no_further_pod() {
    let mut world = two_pods(OnSignal::Ignores);
    // The time of the last reclaim is not persisted.
    world.without_replica();
    report_pressure(&mut world, Pressure::Disk, &USAGE_OF_BOTH_PODS, 0);
    // Measuring disk usage takes a long time.
    world.run_until(2.5);
    let early = shortage(&USAGE_OF_BOTH_PODS, Some(0), world.now);
    world.run_until(3.0);
    assert_eq!(world.status_of("u1").phase, Phase::Failed);
    world.input(Input::Pressure { resource: Pressure::Disk, shortage: Some(Box::new(early)) });
    assert_eq!(evicted(&world), ["u1"]);
    report_pressure(&mut world, Pressure::Disk, &USAGE_OF_BOTH_PODS, 0);
    assert_eq!(evicted(&world), ["u1", "u2"]);
}

// spec: RES-09
#[test]
fn hard_threshold_shortens_soft_eviction_grace() {
    let mut world = two_pods(OnSignal::Ignores);
    report_pressure(&mut world, Pressure::Memory, &USAGE_OF_BOTH_PODS, 40);
    world.run_until(10.0);
    report_pressure(&mut world, Pressure::Memory, &USAGE_OF_BOTH_PODS, 40);
    assert_eq!(world.kills("a0"), [0.0; 0], "a soft threshold does not shorten the grace period");
    report_pressure(&mut world, Pressure::Memory, &USAGE_OF_BOTH_PODS, 0);
    world.run_until(12.0);
    assert_eq!(world.kills("a0"), [12.0], "the minimum grace period");
    assert_eq!(evicted(&world), ["u1"]);
}

// spec: RES-09
#[test]
fn deleted_pod_is_killed_before_any_eviction() {
    let mut world = two_pods(OnSignal::Ignores);
    world.input(Input::DeleteRequested { pod: "u1".into(), grace_seconds: Some(60) });
    world.run_until(2.0);
    report_pressure(&mut world, Pressure::Memory, &USAGE_OF_BOTH_PODS, 0);
    world.run_until(2.5);
    report_pressure(&mut world, Pressure::Memory, &USAGE_OF_BOTH_PODS, 0);
    assert_eq!(evicted(&world), [""; 0], "its resources are about to be freed");
    world.run_until(5.0);
    assert_eq!(world.kills("a0"), [4.0], "the minimum grace period");
    report_pressure(&mut world, Pressure::Memory, &USAGE_OF_BOTH_PODS[1..], 0);
    assert_eq!(evicted(&world), ["u2"]);
}

// spec: RES-09
#[test]
fn hung_teardown_does_not_block_memory_eviction() {
    for (pressure, next) in [(Pressure::Memory, true), (Pressure::Disk, false)] {
        let mut world = two_pods(OnSignal::Ignores);
        world.teardown_delay = Duration::from_secs(100_000);
        report_pressure(&mut world, pressure, &USAGE_OF_BOTH_PODS, 0);
        world.run_until(32.9);
        report_pressure(&mut world, pressure, &USAGE_OF_BOTH_PODS, 0);
        assert_eq!(evicted(&world), ["u1"]);
        world.run_until(33.0);
        report_pressure(&mut world, pressure, &USAGE_OF_BOTH_PODS, 0);
        // No other pod could be removed from a hung disk either.
        assert_eq!(evicted(&world).len(), if next { 2 } else { 1 }, "{pressure:?}");
    }
}

// spec: RES-09
#[test]
fn soft_threshold_in_grace_blocks_admission_without_evicting() {
    let mut world = two_pods(OnSignal::Ignores);
    let shortage = shortage(&USAGE_OF_BOTH_PODS, None, world.now);
    world.input(Input::Pressure { resource: Pressure::Memory, shortage: Some(Box::new(shortage)) });
    world.run_until(100.0);
    assert_eq!(evicted(&world), [""; 0]);
    world.apply("r", "u3", pod_requesting(&[]));
    assert!(pending_message(&world, "u3").contains("memory-pressure"));
}

// spec: RES-09
#[test]
fn eviction_waits_for_interrupted_pods_to_restart() {
    // The pod with the higher usage restarts slowly and uses nothing in the meantime.
    for delay in [5, 100] {
        let mut world = two_pods(OnSignal::Ignores);
        world.script("a0", Script { start_delay: secs(delay), ..Script::default() });
        world.interrupt(Interruption::AgentRestart, 1.0);
        for second in 3..8 {
            report_pressure(&mut world, Pressure::Memory, &[("u1", "0"), ("u2", "70Mi")], 0);
            assert_eq!(evicted(&world), [""; 0], "{second}");
            world.run_until(f64::from(second));
        }
        if delay == 5 {
            report_pressure(&mut world, Pressure::Memory, &USAGE_OF_BOTH_PODS, 0);
            assert_eq!(evicted(&world), ["u1"]);
        } else {
            world.run_until(61.9);
            report_pressure(&mut world, Pressure::Memory, &USAGE_OF_BOTH_PODS, 0);
            assert_eq!(evicted(&world), [""; 0]);
            // A pod that does not restart delays eviction for only one minute.
            world.run_until(62.0);
            report_pressure(&mut world, Pressure::Memory, &[("u1", "0"), ("u2", "70Mi")], 0);
            assert_eq!(evicted(&world), ["u2"]);
        }
    }
}

// spec: RES-09
#[test]
fn pod_with_zero_usage_is_not_evicted() {
    let mut world = two_pods(OnSignal::Ignores);
    report_pressure(&mut world, Pressure::Disk, &[("u1", "0"), ("u2", "0")], 0);
    assert_eq!(evicted(&world), [""; 0], "an eviction would reclaim nothing");
    report_pressure(&mut world, Pressure::Disk, &[("u1", "0"), ("u2", "1")], 0);
    assert_eq!(evicted(&world), ["u2"]);
}

// spec: RES-09
#[test]
fn inode_pressure_evicts_by_inode_usage() {
    let mut world = two_pods(OnSignal::Ignores);
    report_pressure(&mut world, Pressure::Inodes, &[("u1", "3"), ("u2", "9000")], 0);
    world.run_until(10.0);
    assert_eq!(evicted(&world), ["u2"]);
    let message = world.status_of("u2").message;
    assert!(message.starts_with("The node was low on resource: inodes. Threshold quantity: 100, available: 50. "));
    world.apply("r", "u3", pod_requesting(&[("memory", "1Mi")]));
    assert!(pending_message(&world, "u3").contains("disk-pressure"));
}
