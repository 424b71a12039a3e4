//! Injects 1,000 power cuts at arbitrary points, on a disk that loses, tears and reorders unsynced writes.

use std::cell::Cell;
use std::collections::BTreeMap;

use husk_core::Instant;
use husk_store::{Batch, Boot, Expect, Follow, Limits, ObjectKey, Opened, Options, Scope, Store, Urgency};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

use crate::support::{Fault, Machine, open_as_agent, secs};

/// An operation on the store or a fault.
#[derive(Clone, Debug)]
enum Op {
    Put(u8, u16),
    Delete(u8),
    Record(u8, u16),
    Persist(u8, u16),
    Forget(u8),
    Fact(u8, Option<u8>),
    /// Commits the batch that the preceding operations have built.
    Commit,
    Flush,
    Maintain,
    Status(u8),
    /// One kind of disk operation fails from here on.
    Fail(Fault),
    /// Clears the injected fault.
    Mend,
    /// Power is cut after this many disk operations, and returns immediately. The second value seeds which unsynced
    /// writes survive.
    Cut(u64, u64),
    Close,
}

fn act() -> impl Strategy<Value = Op> {
    let name = 0..12_u8;
    let size = prop_oneof![4 => 0..300_u16, 1 => 0..20_000_u16];
    prop_oneof![
        6 => (name.clone(), size.clone()).prop_map(|(name, size)| Op::Put(name, size)),
        2 => name.clone().prop_map(Op::Delete),
        3 => (name.clone(), size.clone()).prop_map(|(name, size)| Op::Record(name, size)),
        3 => (name.clone(), size).prop_map(|(name, size)| Op::Persist(name, size)),
        1 => name.clone().prop_map(Op::Forget),
        1 => (name.clone(), any::<Option<u8>>()).prop_map(|(name, value)| Op::Fact(name, value)),
        6 => Just(Op::Commit),
        2 => Just(Op::Flush),
        1 => Just(Op::Maintain),
        1 => name.prop_map(Op::Status),
        1 => prop_oneof![Just(Fault::Full), Just(Fault::Sync), Just(Fault::ReadOnly)].prop_map(Op::Fail),
        2 => Just(Op::Mend),
        4 => (prop_oneof![3 => 0..10_u64, 1 => 0..60_u64], any::<u64>()).prop_map(|(after, seed)| Op::Cut(after, seed)),
        1 => Just(Op::Close),
    ]
}

/// Model of the store's contents.
#[derive(Clone, Debug, Default, PartialEq)]
struct Model {
    objects: BTreeMap<ObjectKey, Bytes>,
    records: BTreeMap<String, Bytes>,
    facts: BTreeMap<String, Bytes>,
}

/// Bytes with an abbreviated `Debug` output.
#[derive(Clone, PartialEq)]
struct Bytes(Vec<u8>);

impl std::fmt::Debug for Bytes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}+{}", &self.0[..self.0.len().min(3)], self.0.len())
    }
}

/// A store together with its model.
struct Harness {
    machine: Machine,
    /// The mode of the journal, if the store has one.
    follow: Option<Follow>,
    cuts: u32,
    opened: Option<Opened>,
    /// Expected in-memory contents, which are also on disk after the next write.
    memory: Model,
    /// The possible contents of the disk.
    disk: Vec<Model>,
    /// The batch to commit, and the equivalent edits of the model.
    batch: Batch,
    edits: Vec<Edit>,
    version: u64,
    now: Instant,
    boots: u64,
    serial: u32,
    seed: u64,
}

#[derive(Clone, Debug)]
enum Edit {
    Object(ObjectKey, Option<Vec<u8>>),
    Record(String, Option<Vec<u8>>),
    Fact(String, Option<Vec<u8>>),
}

fn key(name: u8) -> ObjectKey {
    ObjectKey::new(
        ["pods", "nodes", "secrets"][usize::from(name % 3)],
        ["", "a", "b"][usize::from(name / 4)],
        &format!("o{name}"),
    )
}

fn set<K: Ord>(map: &mut BTreeMap<K, Bytes>, key: K, value: Option<Vec<u8>>) {
    match value {
        Some(value) => map.insert(key, Bytes(value)),
        None => map.remove(&key),
    };
}

impl Model {
    fn edit(&mut self, edit: Edit) {
        match edit {
            Edit::Object(key, value) => set(&mut self.objects, key, value),
            Edit::Record(uid, value) => set(&mut self.records, uid, value),
            Edit::Fact(name, value) => set(&mut self.facts, name, value),
        }
    }

    fn from_opened(opened: &Opened) -> Self {
        let records = opened.unreadable.iter();
        let records = records.map(|record| (record.uid.clone(), Bytes(record.bytes.clone()))).collect();
        let facts = opened.store.facts("f").into_iter();
        let facts = facts.map(|(name, value)| (name.to_string(), Bytes(value.to_vec()))).collect();
        Self { objects: Self::objects_of(&opened.store), records, facts }
    }

    fn objects_of(store: &Store) -> BTreeMap<ObjectKey, Bytes> {
        let scope = |resource| Scope { resource, namespace: None };
        let objects = ["pods", "nodes", "secrets"].map(|resource| store.list(scope(resource)).objects);
        objects.into_iter().flatten().map(|object| (object.key.clone(), Bytes(object.body.to_vec()))).collect()
    }
}

impl Harness {
    fn new(follow: Option<Follow>) -> Self {
        let mut harness = Self {
            machine: Machine::default(),
            follow,
            cuts: 0,
            opened: None,
            memory: Model::default(),
            disk: vec![Model::default()],
            batch: Batch::new(),
            edits: Vec::new(),
            version: 0,
            now: Instant::ZERO,
            boots: 0,
            serial: 0,
            seed: 0,
        };
        harness.open();
        harness
    }

    fn store(&self) -> &Store {
        &self.opened.as_ref().expect("it is open").store
    }

    fn try_open(&self) -> Result<Opened, husk_store::OpenError> {
        // With a zero window, all persisted records join the next transaction.
        let limits = Limits { window: secs(0), slow_window: secs(0), ..Limits::default() };
        let boot = Boot { id: format!("boot-{}", self.boots), uptime: secs(1) };
        let options = Options { limits, ..Options::new(boot) };
        match self.follow {
            Some(follow) => open_as_agent(&self.machine, options, follow),
            None => Store::open_on(self.machine.medium(), options),
        }
    }

    fn open(&mut self) {
        let opened = self.try_open().expect("the store always opens");
        assert_eq!(opened.set_aside, None);
        assert!(opened.records.is_empty() && opened.degraded.is_none());
        let contents = self.checked_contents(&opened);
        assert!(opened.store.version() >= self.version, "versions never decrease");
        assert!(opened.now >= self.now, "time never decreases");
        (self.version, self.now) = (opened.store.version(), opened.now);
        (self.memory, self.disk) = (contents.clone(), vec![contents]);
        (self.batch, self.edits) = (Batch::new(), Vec::new());
        self.opened = Some(opened);
    }

    /// Returns the contents of a store, and asserts that they are among the possible ones.
    fn checked_contents(&self, opened: &Opened) -> Model {
        let contents = Model::from_opened(opened);
        assert!(self.disk.contains(&contents), "{contents:?}\nis none of\n{:?}", self.disk);
        contents
    }

    fn bytes(&mut self, size: u16) -> Vec<u8> {
        self.serial += 1;
        // Record format version 0 never existed, so the store returns the record as unreadable, with its bytes.
        let mut bytes = vec![0];
        bytes.extend(self.serial.to_le_bytes());
        bytes.append(&mut vec![self.serial as u8; size.into()]);
        bytes
    }

    fn add_to_batch(&mut self, edit: Edit, write: impl FnOnce(Batch) -> Batch) {
        self.edits.push(edit);
        self.batch = write(std::mem::take(&mut self.batch));
    }

    /// Updates the model after an attempted transaction with the persisted records and these edits.
    fn record_attempt(&mut self, edits: Vec<Edit>, succeeded: bool) {
        let mut after = self.memory.clone();
        edits.into_iter().for_each(|edit| after.edit(edit));
        if succeeded {
            (self.memory, self.disk) = (after.clone(), vec![after]);
            return;
        }
        // A file that was rebuilt for the transaction may exist without the transaction's edits.
        let memory = self.memory.clone();
        self.disk.extend([memory, after]);
        self.disk.dedup();
    }

    fn act(&mut self, act: Op) {
        match act {
            Op::Put(name, size) => {
                let body = self.bytes(size);
                self.add_to_batch(Edit::Object(key(name), Some(body.clone())), |b| {
                    b.put(key(name), "u", body, Expect::Any)
                });
            }
            Op::Delete(name) => self.add_to_batch(Edit::Object(key(name), None), |b| b.delete(key(name), Expect::Any)),
            Op::Record(name, size) => {
                let (uid, bytes) = (format!("uid-{name}"), self.bytes(size));
                self.add_to_batch(Edit::Record(uid.clone(), Some(bytes.clone())), |b| b.record(&uid, bytes));
            }
            Op::Persist(name, size) => {
                let (uid, bytes) = (format!("uid-{name}"), self.bytes(size));
                self.store().persist(self.now, &uid, bytes.clone(), Urgency::Soon);
                self.memory.edit(Edit::Record(uid, Some(bytes)));
            }
            Op::Forget(name) => {
                let uid = format!("uid-{name}");
                self.store().forget(self.now, &uid);
                self.memory.edit(Edit::Record(uid, None));
            }
            Op::Fact(name, value) => {
                let (name, value) = (format!("f{name}"), value.map(|value| vec![value]));
                self.add_to_batch(Edit::Fact(name.clone(), value.clone()), |b| match value {
                    Some(value) => b.fact(&name, value),
                    None => b.drop_fact(&name),
                });
            }
            Op::Commit => {
                let (batch, edits) = (std::mem::take(&mut self.batch), std::mem::take(&mut self.edits));
                let before = self.store().written().transactions;
                let result = self.store().commit(self.now, batch);
                // A batch that changes nothing writes nothing, not even the pending records.
                if result.is_err() || self.store().written().transactions > before {
                    self.record_attempt(edits, result.is_ok());
                }
            }
            Op::Flush => {
                let result = self.store().flush(self.now);
                self.record_attempt(Vec::new(), result.is_ok());
            }
            Op::Maintain => {
                self.store().maintain();
                // A repair may write the pending records.
                self.record_attempt(Vec::new(), false);
            }
            Op::Status(name) => {
                let _ = self.store().post(Batch::new().status(key(name), vec![name], Expect::Any));
            }
            Op::Fail(fault) => self.machine.fail(fault),
            Op::Mend => self.machine.fail(None),
            Op::Cut(after, seed) => return self.schedule_cut(after, seed),
            Op::Close => {
                let opened = self.opened.take().expect("it is open");
                let closed = opened.store.close(self.now).is_ok();
                self.record_attempt(Vec::new(), closed);
                self.machine.boot(0);
                self.boots += 1;
                self.open();
            }
        }
        let same = Model::objects_of(self.store());
        assert_eq!(same, self.memory.objects, "the in-memory state is unaffected");
        self.version = self.version.max(self.store().version());
        if self.machine.is_off() {
            self.reboot(self.seed);
        }
    }

    fn schedule_cut(&mut self, after: u64, seed: u64) {
        self.machine.cut_after(after);
        self.seed = seed;
        if after == 0 {
            self.reboot(seed);
        }
    }

    fn reboot(&mut self, mut seed: u64) {
        self.opened = None;
        loop {
            self.cuts += 1;
            self.boots += 1;
            self.machine.boot(seed);
            // Sometimes cut the power again during recovery.
            if !seed.is_multiple_of(3) {
                return self.open();
            }
            seed = seed / 3 + 1;
            self.machine.cut_after(seed % 40);
            if let Ok(opened) = self.try_open() {
                let contents = self.checked_contents(&opened);
                self.version = self.version.max(opened.store.version());
                self.disk = vec![contents];
            }
        }
    }
}

// spec: NODE-04
#[test]
fn power_cuts_lose_no_acknowledged_write() {
    assert_survives(Some(Follow::Periodically), 400);
}

#[test]
fn power_cuts_during_a_trial_lose_nothing() {
    assert_survives(Some(Follow::EveryCommit), 40);
}

#[test]
fn power_cuts_without_a_journal_lose_nothing() {
    assert_survives(None, 560);
}

#[test]
fn many_power_cuts_lose_nothing() {
    assert_survives(Some(Follow::Periodically), 1000);
    assert_survives(Some(Follow::EveryCommit), 150);
    assert_survives(None, 1000);
}

/// Runs random operations until the power has been cut `count` times.
fn assert_survives(follow: Option<Follow>, count: u32) {
    // The cuts are deterministic; set `HUSK_CUTS=SEED` for others. A failure is shrunk to a few operations.
    let seed = std::env::var("HUSK_CUTS").ok().and_then(|seed| seed.parse::<u8>().ok()).unwrap_or(1);
    let config = Config { cases: 1, max_shrink_iters: 500, failure_persistence: None, ..Config::default() };
    let mut seeds = TestRunner::new_with_rng(config.clone(), TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]));

    let cuts = Cell::new(0);
    while cuts.get() < count {
        let result = TestRunner::new_with_rng(config.clone(), seeds.new_rng()).run(&vec(act(), 1..160), |acts| {
            let mut harness = Harness::new(follow);
            acts.into_iter().for_each(|act| harness.act(act));
            harness.reboot(7);
            cuts.set(cuts.get() + harness.cuts);
            Ok(())
        });
        result.unwrap_or_else(|error| panic!("{error}"));
    }
}
