//! Tests for a store with a journal: damage, power cuts, full disks and rollbacks.

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};

use husk_core::Instant;
use husk_store::{Batch, Expect, Finding, Follow, LOSS_FACT, ObjectKey, Options, Store};

use crate::support::sim::Random;
use crate::support::{self, Fault, Machine, PODS, options, pod, put};

const PAGE: usize = 4096;
pub(crate) const JOURNALS: [&str; 2] = ["store.journal-0", "store.journal-1"];
pub(crate) const FILES: [&str; 3] = ["store", JOURNALS[0], JOURNALS[1]];

pub(crate) type Pods = BTreeMap<String, Vec<u8>>;

pub(crate) fn open(machine: &Machine) -> Store {
    Store::open_on(machine.medium(), Options { follow: Some(Follow::Periodically), ..options() })
        .expect("it opens")
        .store
}

pub(crate) fn pods(store: &Store) -> Pods {
    store.list(PODS).objects.iter().map(|object| (object.key.name().into(), object.body.to_vec())).collect()
}

pub(crate) fn names(store: &Store) -> Vec<String> {
    pods(store).into_keys().collect()
}

pub(crate) fn create(store: &Store, name: &str) {
    store.commit(Instant::ZERO, put(name, name, Expect::Any)).expect("created");
}

pub(crate) fn delete(store: &Store, name: &str) {
    store.commit(Instant::ZERO, Batch::new().delete(pod(name), Expect::Present).essential()).expect("deleted");
}

fn noise(random: &mut Random, len: usize) -> Vec<u8> {
    (0..len).map(|_| random.next().to_le_bytes()[0]).collect()
}

pub(crate) fn large(random: &mut Random, name: &str, len: usize) -> Batch {
    Batch::new().put(pod(name), "u", noise(random, len), Expect::Any)
}

fn edit(machine: &Machine, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = machine.file(name).expect("a file");
    change(&mut bytes);
    machine.replace(name, bytes);
}

fn zero(machine: &Machine, name: &str, page: usize) {
    edit(machine, name, |bytes| bytes[page * PAGE..][..PAGE].fill(0));
}

/// Returns the disk of a killed agent whose last write was a deletion, and its pods.
pub(crate) fn killed() -> (Machine, Pods) {
    let machine = Machine::default();
    // The database starts as that of a released version.
    create(&support::open(&machine).store, "deleted");
    let store = open(&machine);
    store.commit(Instant::ZERO, large(&mut Random(1), "large", 9000)).expect("created");
    create(&store, "web");
    delete(&store, "deleted");
    (machine.with_files(&FILES), pods(&store))
}

#[track_caller]
pub(crate) fn assert_intact(machine: &Machine, expected: &Pods) -> Store {
    let store = open(machine);
    assert!(pods(&store) == *expected, "{:?} instead of {:?}", names(&store), expected.keys());
    assert_eq!(store.fact(LOSS_FACT), None);
    store
}

// spec: NODE-04
#[test]
fn damage_to_any_sector_loses_nothing() {
    let (original, expected) = killed();
    let mut random = Random(2);
    for name in FILES {
        let pages = original.file(name).expect("a file").len() / PAGE;
        // The other pages are unused, like the last one.
        for (page, kind) in (0..pages.min(if name == "store" { 16 } else { 8 }))
            .chain([pages - 1])
            .flat_map(|page| (0..5).map(move |kind| (page, kind)))
        {
            let machine = original.with_files(&FILES);
            machine.fail((random.below(2) == 0).then_some(Fault::NoFreeBlock));
            let at = page * PAGE;
            match kind {
                0 => edit(&machine, name, |bytes| bytes[at + random.below(300)] ^= 1 << random.below(8)),
                1 => zero(&machine, name, page),
                2 => edit(&machine, name, |bytes| bytes[at..][..PAGE].copy_from_slice(&noise(&mut random, PAGE))),
                3 => edit(&machine, name, |bytes| bytes.truncate(at + random.below(2) * 100)),
                _ => machine.fail(Fault::Sector(name, at as u64)),
            }

            delete(&assert_intact(&machine, &expected), "web");
            machine.boot(0);
            assert_eq!(names(&open(&machine)), ["large"], "{name}, page {page}, damage {kind}");
            assert!(machine.file(JOURNALS[0]) == machine.file(JOURNALS[1]));
        }
    }
}

#[test]
fn fallback_of_redb_resurrects_nothing() {
    let (original, expected) = killed();
    // The header has the flag that selects a commit, and the two commits.
    for at in (9..320).step_by(7) {
        let machine = original.with_files(&FILES);
        edit(&machine, "store", |bytes| bytes[at] ^= 1 << ((at + 7) % 8));
        assert_intact(&machine, &expected);
    }
}

#[test]
fn either_journal_restores_the_other_files() {
    let (mut machine, expected) = killed();
    for name in JOURNALS {
        machine = machine.with_files(&[name]);
        let findings = assert_intact(&machine, &expected).take_findings();
        assert!(matches!(findings[..], [Finding::Repaired(_), Finding::Repaired(_)]), "{findings:?}");
    }
    assert_eq!(open(&machine).take_findings(), []);
    assert!(pods(&support::open(&machine).store) == expected);
}

#[test]
fn damage_to_both_copies_is_never_silent() {
    let (original, expected) = killed();
    for (first, second) in (0..8).flat_map(|first| [first, (first + 1) % 8].map(move |second| (first, second))) {
        let machine = original.with_files(&FILES);
        zero(&machine, JOURNALS[0], first);
        zero(&machine, JOURNALS[1], second);
        drop(open(&machine));

        let store = open(&machine);
        match store.fact(LOSS_FACT) {
            Some(_) => assert!(first == second && !pods(&store).is_empty()),
            None => assert!(pods(&store) == expected, "pages {first} and {second}"),
        }
    }
    assert!(open(&original.with_files(&["store"])).fact(LOSS_FACT).is_some());
}

#[test]
fn database_suffices_after_a_clean_stop() {
    let (machine, expected) = killed();
    open(&machine).close(Instant::ZERO).expect("closed");
    assert_intact(&machine.with_files(&["store"]), &expected);
}

#[test]
fn running_store_repairs_all_files_from_memory() {
    let (machine, expected) = killed();
    let store = open(&machine);
    FILES.iter().for_each(|name| machine.replace(name, vec![7; 5000]));
    store.maintain();
    assert!(!store.needs_maintenance());
    assert_intact(&machine.with_files(&JOURNALS[1..]), &expected);
}

// spec: NODE-04
#[test]
fn power_cuts_with_damage_keep_acknowledged_writes() {
    for seed in 0..6 {
        let mut random = Random(seed);
        let machine = Machine::default();
        let mut acknowledged = Pods::new();
        for _ in 0..10 {
            let mut attempted = acknowledged.clone();
            machine.cut_after(random.below(500) as u64);
            let follow = if random.below(4) == 0 { Follow::EveryCommit } else { Follow::Periodically };
            if let Ok(opened) = Store::open_on(machine.medium(), Options { follow: Some(follow), ..options() }) {
                while !machine.is_off() {
                    let name = random.below(12).to_string();
                    let len = random.below(30_000);
                    let body = noise(&mut random, len);
                    attempted.insert(name.clone(), body.clone());
                    let committed =
                        opened.store.commit(Instant::ZERO, Batch::new().put(pod(&name), "u", body, Expect::Any));
                    if committed.is_ok() && !machine.is_off() {
                        acknowledged.clone_from(&attempted);
                    }
                }
            }

            machine.boot(random.next());
            let is_damaged = seed % 2 == 0 && !acknowledged.is_empty();
            if is_damaged {
                zero(&machine, JOURNALS[random.below(2)], random.below(100));
            }
            let store = open(&machine);
            assert!(pods(&store) == acknowledged || pods(&store) == attempted, "seed {seed}");
            assert!(is_damaged || store.fact(LOSS_FACT).is_none(), "seed {seed}");
            acknowledged = pods(&store);
        }
    }
}

#[test]
fn full_disk_allows_deletions_and_records_indefinitely() {
    let machine = Machine::default();
    let store = open(&machine);
    let mut random = Random(3);
    machine.fail(Fault::NoFreeBlock);
    let is_created = |n: &u32| store.commit(Instant::ZERO, large(&mut random, &n.to_string(), 20_000)).is_ok();
    assert!((1..50).contains(&(0..50).take_while(is_created).count()));

    for _ in 0..400 {
        store.commit(Instant::ZERO, Batch::new().record("u", noise(&mut random, 900)).essential()).expect("written");
        assert!(!store.is_refused());
    }
    delete(&store, "0");
    assert_intact(&machine.with_files(&JOURNALS[..1]), &pods(&store));
}

#[test]
fn upgrade_on_a_full_disk_creates_the_journal_later() {
    let machine = Machine::default();
    create(&support::open(&machine).store, "old");
    machine.fail(Fault::NoFreeBlock);
    let store = open(&machine);
    assert_eq!(names(&store), ["old"]);
    assert!(store.needs_maintenance());

    machine.fail(None);
    store.maintain();
    create(&store, "new");
    assert_intact(&machine.with_files(&JOURNALS[..1]), &pods(&store));
}

#[test]
fn rollback_keeps_the_writes_of_both_versions() {
    for follow in [Follow::EveryCommit, Follow::Periodically] {
        let (machine, _) = killed();
        let store =
            Store::open_on(machine.medium(), Options { follow: Some(follow), ..options() }).expect("it opens").store;
        create(&store, "by-new");
        delete(&store, "large");

        let machine = machine.with_files(&FILES);
        let old = support::open(&machine).store;
        assert_eq!(names(&old) == names(&store), follow == Follow::EveryCommit);
        create(&old, "by-old");
        delete(&old, "web");
        let version = old.version();
        drop(old);

        let store = open(&machine);
        assert_eq!(names(&store), ["by-new", "by-old"]);
        assert!(store.version() > version);
        delete(&store, "by-old");
        assert_intact(&machine.with_files(&FILES), &pods(&store));
    }
}

#[test]
fn commit_costs_one_page_in_each_copy() {
    let store = open(&Machine::default());
    let before = store.written().flash_bytes;
    for n in 0..1000 {
        let body = format!(r#"{{"generation": {n}}}"#).repeat(400);
        store.commit(Instant::ZERO, put(&format!("job-{}", n % 5), &body, Expect::Any)).expect("written");
    }
    assert_eq!((store.written().flash_bytes - before) / 1000 / 1024, 8);
}

#[test]
fn change_is_visible_after_one_flush_and_acknowledged_after_two() {
    for follow in [Follow::Periodically, Follow::EveryCommit] {
        let machine = Machine::default();
        let store = Arc::new(support::open_as_agent(&machine, options(), follow).expect("it opens").store);
        let observed = store.clone();
        let (sender, seen) = mpsc::channel();
        machine.on_sync(move || sender.send(observed.object(&pod("web")).is_some()).expect("received"));

        create(&store, "web");
        machine.on_sync(|| {});
        let seen: Vec<bool> = seen.try_iter().collect();
        match follow {
            Follow::Periodically => assert_eq!(seen, [false, true]),
            Follow::EveryCommit => assert!(seen.len() > 2 && !seen.contains(&true), "{seen:?}"),
        }
    }
}

#[test]
fn files_shrink_after_deletions() {
    let (machine, expected) = killed();
    let store = open(&machine);
    store.commit(Instant::ZERO, large(&mut Random(4), "huge", 1 << 20)).expect("created");
    delete(&store, "huge");
    store.maintain();
    assert!(machine.file(JOURNALS[0]).expect("a file").len() < 1 << 20);
    assert_eq!(assert_intact(&machine.with_files(&FILES), &expected).take_findings(), []);
}

#[test]
fn interrupted_encryption_still_erases_every_copy() {
    // Random bytes are stored without compression, so a search finds them.
    let secret = noise(&mut Random(5), 12_000);
    let key = ObjectKey::new("secrets", "default", "db");
    for operations in (0..400).step_by(57) {
        let machine = Machine::default();
        let is_plain = |name: &&str| machine.file(name).expect("a file").windows(16).any(|it| it == &secret[..16]);
        let store = Store::open_on(machine.medium(), Options { follow: Some(Follow::EveryCommit), ..options() })
            .expect("it opens")
            .store;
        store.commit(Instant::ZERO, Batch::new().put(key.clone(), "u", secret.clone(), Expect::Any)).expect("created");
        assert!(FILES.iter().all(is_plain));

        machine.cut_after(operations);
        let _ = store.encrypt();
        machine.boot(operations);
        let store = open(&machine);
        store.encrypt().expect("encrypted");
        assert!(!FILES.iter().any(is_plain), "cut after {operations} operations");
        assert!(*store.object(&key).expect("the Secret").body == *secret);
    }
}
