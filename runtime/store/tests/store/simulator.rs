//! Tests that pods are restored correctly from the real store after agent restarts and reboots.
//!
//! `husk_sim` plays random pod scenarios in virtual time, a day's worth in total, and checks the node's invariants.
//! Here it saves its pod records in a `Store` on a simulated disk. Power is cut only right after a flush, because the
//! simulator's invariant checker does not model unwritten state. The `power_loss` tests cut it at arbitrary moments.

use std::collections::BTreeMap;
use std::time::Duration;

use husk_core::Instant;
use husk_core::io::{PodUid, Urgency};
use husk_core::record::{Interruption, PodRecord};
use husk_sim::Violation;
use husk_sim::counts::Counts;
use husk_sim::play::{End, Records, play_with};
use husk_sim::random::case;
use husk_sim::scenario::What;
use husk_store::{Boot, Follow, Opened, Options, Store};

use crate::support::{Machine, open_as_agent, options, secs};

/// A `Store` on a simulated disk that holds the simulator's pod records, together with the records that it should
/// contain.
struct StoreBackedRecords {
    machine: Machine,
    store: Option<Store>,
    boots: u64,
    /// Node time of the last boot.
    booted: Instant,
    expected: BTreeMap<PodUid, Vec<u8>>,
    /// Number of times that the store was reopened after an interruption.
    reopened: u64,
}

impl StoreBackedRecords {
    fn new() -> Self {
        let mut disk = Self {
            machine: Machine::default(),
            store: None,
            boots: 1,
            booted: Instant::ZERO,
            expected: BTreeMap::new(),
            reopened: 0,
        };
        let restored = disk.open(Instant::ZERO);
        assert_eq!((restored.interruption, restored.now), (None, Instant::ZERO));
        disk
    }

    fn open(&mut self, now: Instant) -> Restored {
        let boot = Boot { id: format!("boot-{}", self.boots), uptime: now.saturating_since(self.booted) };
        let opened =
            open_as_agent(&self.machine, Options { boot, ..options() }, Follow::Periodically).expect("it opens");
        let Opened { store, now, interruption, records, unreadable, set_aside, .. } = opened;
        assert_eq!((set_aside, unreadable.as_slice()), (None, &[][..]));
        self.store = Some(store);
        Restored { now, interruption, records }
    }

    /// Returns the store after writing the records that are due.
    fn advanced_store(&self, now: Instant) -> &Store {
        let store = self.store.as_ref().expect("open");
        store.advance(now).expect("no disk error");
        store
    }
}

struct Restored {
    now: Instant,
    interruption: Option<Interruption>,
    records: Vec<PodRecord>,
}

impl Records for &mut StoreBackedRecords {
    /// Saves a pod's record.
    fn keep(&mut self, now: Instant, pod: &PodUid, record: Vec<u8>, urgency: Urgency) {
        self.advanced_store(now).persist(now, &pod.0, record.clone(), urgency);
        self.expected.insert(pod.clone(), record);
    }

    fn forget(&mut self, now: Instant, pod: &PodUid) {
        self.advanced_store(now).forget(now, &pod.0);
        self.expected.remove(pod);
    }

    fn reopen(&mut self, now: Instant, after: Interruption) -> Result<Vec<PodRecord>, Violation> {
        let store = self.store.take().expect("open");
        if after == Interruption::AgentRestart {
            store.close(now).expect("no disk error");
        } else {
            // Everything that a client has seen is on disk by now. Then the power is cut without a close.
            store.flush(now).expect("no disk error");
            drop(store);
            self.machine.boot(self.boots);
            self.boots += 1;
            self.booted = now;
        }
        self.reopened += 1;
        let restored = self.open(now);
        assert_eq!(restored.interruption, Some(after));
        // Time continues exactly across an agent restart, and from the last written time after a reboot.
        let last = restored.records.iter().map(PodRecord::saved_at).max().unwrap_or_default();
        match after {
            Interruption::AgentRestart => assert_eq!(restored.now, now),
            _ => self.booted = restored.now.max(last),
        }
        assert!(restored.now >= last, "{:?} before {last:?}", restored.now);
        let found: BTreeMap<_, _> = restored.records.iter().map(|r| (r.uid().clone(), r.to_bytes())).collect();
        assert!(found == self.expected, "the restored records differ from the persisted ones");
        Ok(restored.records)
    }
}

// spec: NODE-04
#[test]
fn simulated_pods_are_restored_from_the_store() {
    let (mut simulated_time, mut reopened) = (Duration::ZERO, 0);
    for seed in 0.. {
        let case = case(seed);
        if !case.scenario.facts.iter().any(|fact| matches!(fact.what, What::Restart { .. })) {
            continue;
        }
        let mut disk = StoreBackedRecords::new();
        let mut counts = Counts::default();
        let end = play_with(&case.subjects, &case.scenario, secs(86_400 * 30), &mut counts, &mut disk);
        match end {
            Ok(End::Over(at)) => simulated_time += at.since_epoch(),
            other => panic!("seed {seed}: {other:?}"),
        }
        reopened += disk.reopened;
        if simulated_time >= secs(86_400) {
            break;
        }
    }
    assert!(reopened >= 20, "{reopened}");
}
