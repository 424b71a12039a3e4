//! Disk failures leave the in-memory state intact, and all of it is written once the disk recovers.

use husk_core::Instant;
use husk_store::{Batch, CommitError, Expect, OpenError, Options, Store, Urgency};

use crate::support::{Fault, Machine, PODS, body, boot, open, options, pod, put};

fn disk_error(result: Result<husk_store::Committed, CommitError>) -> husk_store::DiskError {
    match result {
        Err(CommitError::Disk(error)) => error,
        other => panic!("{other:?}"),
    }
}

#[test]
fn failed_commit_changes_nothing_and_can_be_retried() {
    for (fault, expected) in [
        (Fault::Full, "free space on this disk"),
        (Fault::ReadOnly, "mount it writable"),
        (Fault::Sync, "check the disk"),
        (Fault::Read, ""),
    ] {
        let machine = Machine::default();
        let store = open(&machine).store;
        store.commit(Instant::ZERO, put("web", "1", Expect::Absent)).expect("created");
        let version = store.version();
        machine.fail(fault);
        let second = || put("web", "2", Expect::Version(version)).put(pod("new"), "n", b"1".to_vec(), Expect::Absent);
        for _ in 0..3 {
            if fault == Fault::Read {
                break;
            }
            let error = disk_error(store.commit(Instant::ZERO, second())).to_string();
            assert!(error.contains("store: can't write the agent's state") && error.contains(expected), "{error}");
            assert_eq!((body(&store, "web").as_deref(), store.version()), (Some("1"), version));
            assert_eq!(store.list(PODS).objects.len(), 1);
        }
        // In-memory writes still work.
        store.post(Batch::new().status(pod("web"), b"s".to_vec(), Expect::Present)).expect("posted");
        let version = store.version();
        machine.fail(None);
        store.commit(Instant::ZERO, put("web", "3", Expect::Version(version))).expect("committed");
        machine.boot(1);
        let store = open(&machine).store;
        assert_eq!((body(&store, "web").as_deref(), body(&store, "new")), (Some("3"), None), "{fault:?}");
    }
}

#[test]
fn essential_batch_succeeds_on_a_full_disk_and_is_written_later() {
    let machine = Machine::default();
    let store = open(&machine).store;
    store.commit(Instant::ZERO, put("web", "1", Expect::Absent)).expect("created");
    let deletion = || Batch::new().delete(pod("web"), Expect::Present).essential();
    machine.fail(Fault::ReadOnly);
    let _ = disk_error(store.commit(Instant::ZERO, deletion()));
    machine.fail(Fault::Full);
    store.commit(Instant::ZERO, deletion()).expect("deleted");
    assert_eq!(body(&store, "web"), None);
    machine.fail(None);
    store.advance(store.next_wake().expect("a write is due")).expect("written");
    assert_eq!(store.next_wake(), None);
    machine.boot(1);
    assert_eq!(body(&open(&machine).store, "web"), None);
}

#[test]
fn page_cache_is_not_trusted_after_failed_sync() {
    // A later sync does not report pages that an earlier one lost. Continuing with the same file would lose them at the
    // next power cut.
    for seed in 0..50 {
        let machine = Machine::default();
        let store = open(&machine).store;
        for i in 0..5 {
            store.commit(Instant::ZERO, put(&format!("web-{i}"), &"x".repeat(700), Expect::Absent)).expect("created");
        }
        machine.fail(Fault::Sync);
        let _ = disk_error(store.commit(Instant::ZERO, put("lost", "1", Expect::Absent)));
        machine.fail(None);
        store.commit(Instant::ZERO, put("late", "1", Expect::Absent)).expect("committed");
        machine.boot(seed);
        let opened = open(&machine);
        assert_eq!((opened.set_aside, opened.store.list(PODS).objects.len()), (None, 6));
    }
}

#[test]
fn store_opens_on_full_disk_and_writes_later() {
    let machine = Machine::default();
    let store = open(&machine).store;
    store.commit(Instant::ZERO, put("web", "1", Expect::Absent).record("u", vec![0])).expect("created");
    drop(store);
    machine.boot(3);
    machine.fail(Fault::Full);
    let opened = open(&machine);
    let (store, now) = (opened.store, opened.now);
    assert!(opened.degraded.is_some_and(|error| error.is_full()));
    assert_eq!((body(&store, "web").as_deref(), opened.unreadable.len()), (Some("1"), 1));
    let _ = disk_error(store.commit(now, put("web", "2", Expect::Present)));
    store.persist(now, "u", vec![0, 1], Urgency::Soon);
    let due = store.next_wake().expect("it is tried again");
    assert!(due > now);
    assert!(store.advance(due).is_err());
    machine.fail(None);
    store.advance(store.next_wake().expect("again")).expect("written");
    assert_eq!(store.next_wake(), None);
    store.commit(now, put("web", "3", Expect::Present)).expect("committed");
    drop(store);
    let opened = open(&machine);
    assert_eq!((body(&opened.store, "web").as_deref(), &*opened.unreadable[0].bytes), (Some("3"), &[0, 1][..]));

    // The same holds if no store exists yet.
    let machine = Machine::default();
    machine.fail(Fault::Full);
    let store = open(&machine).store;
    machine.fail(None);
    store.advance(store.next_wake().expect("it is tried again")).expect("written");
    assert!(machine.store_file().is_some());
}

#[test]
fn rebuild_after_failure_is_one_transaction() {
    let machine = Machine::default();
    let store = open(&machine).store;
    store.commit(Instant::ZERO, put("web", "1", Expect::Absent).record("u", vec![0])).expect("created");
    machine.fail(Fault::Sync);
    let _ = disk_error(store.commit(Instant::ZERO, put("web", "2", Expect::Present)));
    machine.fail(None);
    let before = store.written().transactions;
    let batch = Batch::new().delete(pod("web"), Expect::Present).put(pod("new"), "n", b"1".to_vec(), Expect::Absent);
    store.commit(Instant::ZERO, batch.forget("u")).expect("committed");
    assert_eq!(store.written().transactions, before + 1);
    machine.boot(1);
    let opened = open(&machine);
    assert_eq!((body(&opened.store, "web"), body(&opened.store, "new").as_deref()), (None, Some("1")));
    assert_eq!(opened.unreadable, [], "the record is forgotten");
}

#[test]
fn versions_issued_on_full_disk_are_never_reused() {
    let machine = Machine::default();
    let store = open(&machine).store;
    store.commit(Instant::ZERO, put("web", "1", Expect::Absent)).expect("created");
    drop(store);
    let mut issued = std::collections::BTreeSet::new();
    let mut start = |id: &str, uptime: u64, fault: Option<Fault>| {
        machine.fail(fault);
        let opened = Store::open_on(machine.medium(), Options::new(boot(id, uptime))).expect("it opens");
        assert_eq!(opened.degraded.is_some(), fault.is_some());
        for i in 0..100 {
            let status = format!("{id} {uptime} {i}").into_bytes();
            opened.store.post(Batch::new().status(pod("web"), status, Expect::Present)).expect("posted");
            assert!(issued.insert(opened.store.version()), "{id} {uptime}: {} twice", opened.store.version());
        }
        opened.store
    };
    // A different boot ID means a power cut in between, during which nothing could be written.
    for (id, uptime) in [("boot-1", 100), ("boot-1", 101), ("boot-2", 5), ("boot-2", 100), ("boot-3", 5)] {
        start(id, uptime, Some(Fault::Full));
    }
    start("boot-3", 6, None);
    // Space becomes available while the agent runs.
    let store = start("boot-4", 5, Some(Fault::Full));
    machine.fail(None);
    store.advance(store.next_wake().expect("it is tried again")).expect("written");
    drop(store);
    start("boot-5", 5, None);
}

#[test]
fn unwritable_disk_is_reported_on_open() {
    for (fault, expected) in
        [(Fault::ReadOnly, "mount it writable or use another --data-dir"), (Fault::Sync, "check the disk")]
    {
        for before in [false, true] {
            let machine = Machine::default();
            if before {
                drop(open(&machine));
            }
            machine.fail(fault);
            let error = Store::open_on(machine.medium(), options()).expect_err("refused");
            assert!(matches!(error, OpenError::Io { .. }) && error.to_string().contains(expected), "{error}");
            machine.fail(None);
            open(&machine);
        }
    }
}
