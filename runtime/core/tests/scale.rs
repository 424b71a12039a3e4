//! The cost of events in allocations, which is independent of the machine and of the number of other pods. The number
//! of pods that an event accesses is tested in `src/node/pods.rs`, and `cargo xtask bench core` measures the time.

use husk_core::Instant;
use husk_test_support::counting::{allocations, live_bytes};

use crate::fleet::large_pod::{self, Delivery};
use crate::fleet::{EVENTS, Fleet};

const FEW: usize = 10;
const MANY: usize = 10_000;

/// Minimum number of probes per allocation when all pods are probed. Timers are reordered, so their index occasionally
/// allocates a leaf.
const MIN_PROBES_PER_ALLOCATION: u64 = 4;

/// Maximum allocations for any other event of one pod, up to a whole lifecycle from creation to deletion.
const MAX_ALLOCATIONS_PER_EVENT: u64 = 300;

/// Tolerance for B-tree leaves that are full at one node size and not at another.
const LEAF_TOLERANCE: u64 = 10;

#[test]
fn unchanged_probe_result_does_not_allocate() {
    for idle in [FEW, MANY] {
        let mut fleet = Fleet::new(idle);
        fleet.probe();
        for _ in 0..100 {
            let (count, ()) = allocations(|| fleet.probe());
            assert_eq!(count, 0, "beside {idle} pods");
        }
    }
}

#[test]
fn probing_all_pods_allocates_only_for_timers() {
    for pods in [FEW, MANY] {
        let mut fleet = Fleet::probed(pods);
        fleet.probe();
        let before = fleet.probes;
        let (count, ()) = allocations(|| (0..10).for_each(|_| fleet.probe()));
        let probes = fleet.probes - before;
        assert!(probes >= 10 * 2 * pods as u64, "{probes} probes of {pods} pods");
        assert!(count * MIN_PROBES_PER_ALLOCATION <= probes, "{count} allocations for {probes} probes of {pods} pods");
    }
}

// spec: PROBE-14
#[test]
fn week_of_probes_leaks_no_memory() {
    let mut fleet = Fleet::probed(10);
    let until = |fleet: &mut Fleet, days: u64| {
        while fleet.now < Instant::from_secs(days * 24 * 3600) {
            fleet.probe();
        }
        (fleet.probes, live_bytes())
    };
    let (first, before) = until(&mut fleet, 1);
    let (last, after) = until(&mut fleet, 8);
    // Two probes per pod every ten seconds, none late and none missing.
    assert_eq!(last - first, 10 * 2 * 7 * 24 * 360);
    assert!(after <= before, "{before} bytes grew to {after}");
}

#[test]
fn event_allocations_are_independent_of_pod_count() {
    let [few, many] = [FEW, MANY].map(|idle| {
        let mut fleet = Fleet::new(idle);
        EVENTS.map(|event| {
            (event.run)(&mut fleet);
            allocations(|| (event.run)(&mut fleet)).0
        })
    });
    for (event, (few, many)) in EVENTS.iter().zip(few.into_iter().zip(many)) {
        assert!(few.max(many) <= MAX_ALLOCATIONS_PER_EVENT, "{}: {few} and {many}", event.name);
        assert!(few.abs_diff(many) <= LEAF_TOLERANCE, "{}: {few} beside {FEW} pods, {many} beside {MANY}", event.name);
    }
}

#[test]
fn batches_keep_a_pod_linear_in_its_containers() {
    let [(few, small), (many, large)] =
        [30, 300].map(|apps| allocations(|| large_pod::live(large_pod::spec([2, 2, apps]), Delivery::Batched)));

    assert_eq!((small.statuses, small.records), (large.statuses, large.records));
    assert!(many <= 12 * few, "{few} and {many} allocations");
}

#[test]
fn batches_lead_to_the_same_actions_and_status() {
    let [single, batched] = [Delivery::Single, Delivery::Batched].map(|delivery| {
        let life = large_pod::live(large_pod::spec([3, 3, 12]), delivery);
        let mut actions = Vec::from_iter(life.actions.iter().map(|action| format!("{action:?}")));
        actions.sort();
        (actions, life.running)
    });
    assert_eq!(single, batched);
}
