//! Tests for a store with a journal on a disk that fails reads or writes.

use std::ops::Range;

use husk_core::Instant;
use husk_store::{Batch, Expect, Follow, LOSS_FACT, ObjectKey, Options, Store};

use crate::journal::{FILES, JOURNALS, assert_intact, create, delete, killed, large, names, open, pods};
use crate::support::sim::{Bad, Random};
use crate::support::{self, Fault, Machine, body, options, put};

const ALL: Range<usize> = 0..usize::MAX;

fn spoil(machine: &Machine, files: &[&str], pages: Range<usize>) {
    files.iter().for_each(|name| machine.spoil(name, Bad::Unreadable, pages.clone()));
}

#[track_caller]
fn recover(machine: &Machine, store: &Store) {
    machine.cure();
    store.take_back(&|_| {});
    assert!(!store.is_incomplete() && !store.has_unread());
}

// spec: NODE-04
#[test]
fn unreadable_rows_return_beside_later_writes() {
    let (original, mut expected) = killed();
    expected.extend([("new".into(), "new".into()), ("web".into(), "later".into())]);

    let single_pages = (0..8).map(|page| (&JOURNALS[..], page..page + 1));
    for (files, pages) in single_pages.chain([(&FILES[..], ALL), (&JOURNALS[..], ALL)]) {
        let machine = original.with_files(&FILES);
        spoil(&machine, files, pages.clone());
        let store = open(&machine);
        assert!(store.is_incomplete() || names(&store) == ["large", "web"], "{pages:?}");
        create(&store, "new");

        machine.boot(1);
        let store = open(&machine);
        store.commit(Instant::ZERO, put("web", "later", Expect::Any)).expect("written");
        recover(&machine, &store);
        assert!(pods(&store) == expected, "{pages:?}: {:?}", names(&store));

        machine.boot(2);
        assert_intact(&machine, &expected);
    }
}

#[test]
fn power_cut_during_salvage_loses_nothing() {
    let (original, expected) = killed();
    for operations in (0..400).step_by(7) {
        let machine = original.with_files(&FILES);
        spoil(&machine, &FILES, ALL);
        machine.cut_after(operations);
        if let Ok(opened) =
            Store::open_on(machine.medium(), Options { follow: Some(Follow::Periodically), ..options() })
        {
            machine.cure();
            opened.store.take_back(&|_| {});
        }

        machine.cure();
        machine.boot(operations);
        assert!(!assert_intact(&machine, &expected).has_unread(), "cut after {operations} operations");
    }
}

#[test]
fn second_outage_keeps_the_newest_rows() {
    let (machine, _) = killed();
    spoil(&machine, &FILES, ALL);
    open(&machine).commit(Instant::ZERO, put("web", "later", Expect::Any)).expect("written");

    machine.cure();
    spoil(&machine, &FILES, ALL);
    let store = open(&machine);
    assert!(store.is_incomplete());

    recover(&machine, &store);
    assert_eq!(names(&store), ["large", "web"]);
    assert_eq!((body(&store, "web").as_deref(), store.fact(LOSS_FACT)), (Some("later"), None));
}

#[test]
fn deletion_during_an_outage_lasts() {
    let (machine, _) = killed();
    spoil(&machine, &FILES, ALL);
    let store = open(&machine);
    create(&store, "web");
    delete(&store, "web");

    machine.cure();
    machine.boot(1);
    let store = open(&machine);
    assert_eq!(names(&store), ["large"]);
    assert_eq!(store.facts("journal."), []);
}

#[test]
fn unread_rows_do_not_mix_with_a_restore() {
    let (machine, _) = killed();
    spoil(&machine, &FILES, ALL);
    let store = open(&machine);
    let restore = put("restored", "", Expect::Any).fact("node.restore", Vec::new());
    let restore = store.contents().facts.iter().fold(restore, |batch, (name, _)| batch.drop_fact(name));
    store.commit(Instant::ZERO, restore).expect("restored");

    machine.cure();
    machine.boot(1);
    assert!(!assert_intact(&machine, &pods(&store)).has_unread());
}

#[test]
fn unreadable_files_stay_in_place_and_encrypted_during_a_trial() {
    let machine = Machine::default();
    let secret = ObjectKey::new("secrets", "default", "db");
    let batch = Batch::new().put(secret.clone(), "u", "hunter2".into(), Expect::Any);
    open(&machine).commit(Instant::ZERO, batch).expect("created");

    let before = FILES.map(|name| machine.file(name));
    spoil(&machine, &FILES, ALL);
    let store = Store::open_on(machine.medium(), Options { follow: Some(Follow::EveryCommit), ..options() })
        .expect("it opens")
        .store;
    assert!(store.commit(Instant::ZERO, put("new", "", Expect::Any)).is_err());
    store.maintain();
    assert!(FILES.map(|name| machine.file(name)) == before);

    recover(&machine, &store);
    create(&store, "new");
    assert!(store.object(&secret).is_some());
    assert!(!FILES.iter().any(|name| machine.file(name).expect("a file").windows(7).any(|it| it == b"hunter2")));
}

#[test]
fn abandoned_rows_do_not_return() {
    let (machine, _) = killed();
    spoil(&machine, &FILES, ALL);
    let store = open(&machine);
    create(&store, "new");
    store.abandon_unread().expect("abandoned");

    recover(&machine, &store);
    assert_eq!(names(&assert_intact(&machine, &pods(&store))), ["new"]);
}

#[test]
fn unreadable_database_of_an_earlier_version_returns() {
    for machine in [Machine::default(), killed().0] {
        create(&support::open(&machine).store, "by-old");
        spoil(&machine, &["store"], ALL);
        let store = open(&machine);
        recover(&machine, &store);
        assert!(body(&store, "by-old").is_some());
    }
}

#[test]
fn unreadable_files_stay_in_place_on_a_full_or_read_only_disk() {
    for fault in [Fault::NoFreeBlock, Fault::ReadOnly] {
        let (machine, expected) = killed();
        spoil(&machine, &FILES, ALL);
        machine.fail(fault);
        let store = open(&machine);
        assert!(store.is_incomplete() && store.commit(Instant::ZERO, put("new", "", Expect::Any)).is_err());

        recover(&machine, &store);
        assert!(pods(&store) == expected);

        machine.fail(Fault::NoFreeBlock);
        delete(&store, "web");
        machine.boot(1);
        assert_intact(&machine, &pods(&store));
    }
}

#[test]
fn stale_copy_does_not_replace_an_unreadable_one() {
    let (machine, _) = killed();
    let store = open(&machine);
    machine.spoil(JOURNALS[0], Bad::Unwritable, ALL);
    create(&store, "new");

    machine.boot(1);
    machine.cure();
    spoil(&machine, &JOURNALS[1..], ALL);
    let store = open(&machine);
    assert!(store.is_incomplete());
    recover(&machine, &store);
    assert_eq!(names(&store), ["large", "new", "web"]);
}

#[test]
fn verification_erases_no_unreadable_page() {
    let (machine, expected) = killed();
    let store = open(&machine);
    machine.fail(Fault::Read);
    store.maintain();

    machine.boot(1);
    assert_intact(&machine.with_files(&JOURNALS), &expected);
}

#[test]
fn both_copies_avoid_unwritable_pages() {
    let machine = Machine::default();
    let store = open(&machine);
    for (copy, pages) in [(0, 20..21), (1, 21..22), (0, 40..60), (1, 50..70)] {
        machine.spoil(JOURNALS[copy], Bad::Unwritable, pages);
    }

    let mut random = Random(6);
    for n in 0..40 {
        store.commit(Instant::ZERO, large(&mut random, &(n % 3).to_string(), 30_000)).expect("written");
        assert_intact(&machine.with_files(&[JOURNALS[n % 2]]), &pods(&store));
    }
    store.maintain();
    assert!(!store.needs_maintenance());
}

#[test]
fn journal_grows_past_unwritable_pages() {
    let (machine, _) = killed();
    let store = open(&machine);
    for name in JOURNALS {
        machine.spoil(name, Bad::Unwritable, 0..machine.file(name).expect("a file").len() / 4096);
    }
    assert!(store.commit(Instant::ZERO, put("new", "", Expect::Any)).is_err());

    store.maintain();
    create(&store, "new");
    machine.boot(1);
    create(&assert_intact(&machine, &pods(&store)), "newer");
}

#[test]
fn failed_growth_is_not_repeated_with_each_commit() {
    let machine = Machine::default();
    let store = open(&machine);
    let pages = || machine.file(JOURNALS[0]).expect("a file").len() / 4096;
    let initial = pages();
    machine.spoil(JOURNALS[1], Bad::Unwritable, initial + 50..initial + 51);
    store.commit(Instant::ZERO, large(&mut Random(7), "large", 100_000)).expect("written");

    let before = store.written().bytes;
    (0..20).for_each(|n| create(&store, &n.to_string()));
    assert_eq!(pages(), initial);
    assert!(store.written().bytes - before < 2 << 20);

    machine.cure();
    (20..150).for_each(|n| create(&store, &n.to_string()));
    assert!(pages() > initial);
}

#[test]
fn retry_on_a_failing_disk_writes_no_whole_snapshot() {
    let machine = Machine::default();
    let store = open(&machine);
    store.commit(Instant::ZERO, large(&mut Random(8), "large", 200_000)).expect("written");
    create(&store, "small");
    JOURNALS.iter().for_each(|name| machine.spoil(name, Bad::Unwritable, ALL));
    assert!(store.commit(Instant::ZERO, put("refused", "", Expect::Any)).is_err());

    let before = store.written().bytes;
    assert!(store.commit(Instant::ZERO, put("refused", "", Expect::Any)).is_err());
    assert!(store.written().bytes - before <= 24 * 4096);

    machine.cure();
    create(&store, "new");
    machine.boot(1);
    assert_intact(&machine, &pods(&store));
}

#[test]
fn store_becomes_writable_with_its_disk() {
    for fault in [Fault::ReadOnly, Fault::Sync] {
        let (machine, expected) = killed();
        machine.fail(fault);
        let store = assert_intact(&machine, &expected);
        assert!(store.commit(Instant::ZERO, put("refused", "", Expect::Any)).is_err());

        machine.fail(None);
        create(&store, "new");
        machine.boot(1);
        assert_intact(&machine, &pods(&store));
    }
}

#[test]
fn late_key_unlocks_secrets() {
    let original = Machine::default();
    let secret = ObjectKey::new("secrets", "default", "db");
    let batch = Batch::new().put(secret.clone(), "u", "hunter2".into(), Expect::Any);
    open(&original).commit(Instant::ZERO, batch).expect("created");

    // The Secret has to outlast the files from which it is taken back.
    let machine = original.with_files(&FILES);
    spoil(&machine, &FILES, ALL);
    recover(&machine, &open(&machine));
    let store = open(&machine);
    assert!(store.unlock() && store.object(&secret).is_none());

    machine.replace("key", original.file("key").expect("a key"));
    assert!(!store.unlock());
    assert_eq!(&*store.object(&secret).expect("the Secret").body, b"hunter2");
}
