//! Deferred writes cause no transaction of their own, and no later write is durable without them.

use std::time::Duration;

use husk_core::Instant;
use husk_core::io::Urgency;
use husk_store::{Batch, Expect};

use crate::support::{Fault, Machine, body, open, pod, put, secs};

const NOW: Instant = Instant::ZERO;

#[test]
fn later_write_is_never_durable_alone() {
    let mut has_succeeded = false;
    for operations in 0..64 {
        let machine = Machine::default();
        let store = open(&machine).store;
        store.commit(NOW, put("old", "1", Expect::Absent)).expect("created");
        let before = store.written();
        for batch in
            [put("a", "1", Expect::Any), put("b", "1", Expect::Any), Batch::new().delete(pod("old"), Expect::Any)]
        {
            store.commit(NOW, batch.deferred()).expect("applied");
        }
        assert_eq!(store.written(), before);

        machine.cut_after(operations);
        has_succeeded = store.commit(NOW, put("b", "2", Expect::Present)).is_ok();
        drop(store);
        machine.boot(operations);

        let store = open(&machine).store;
        let found = ["old", "a", "b"].map(|name| body(&store, name).unwrap_or_default());
        assert!(found == ["", "1", "2"] || (!has_succeeded && found == ["1", "", ""]), "{found:?}");
    }
    assert!(has_succeeded, "the cuts cover the whole transaction");
}

#[test]
fn deferred_write_has_a_deadline_and_outlasts_a_failure() {
    let machine = Machine::default();
    let store = open(&machine).store;
    store.commit(NOW, put("a", "1", Expect::Absent).deferred()).expect("applied");
    assert_eq!(store.next_wake(), Some(NOW + secs(90)));

    machine.fail(Fault::Full);
    store.advance(NOW + secs(90)).expect_err("the disk is full");
    store.commit(NOW + secs(90), put("b", "1", Expect::Absent).deferred()).expect_err("it is not deferred");
    machine.fail(None);
    store.advance(NOW + secs(200)).expect("written");
    assert_eq!(store.next_wake(), None);

    drop(store);
    assert_eq!(body(&open(&machine).store, "a").as_deref(), Some("1"));
}

#[test]
fn delayed_record_joins_no_other_transaction() {
    let store = open(&Machine::default()).store;
    store.defer_record(NOW, "delayed", Some(vec![1]), Some(NOW + secs(3600)));
    store.defer_record(NOW, "joins", Some(vec![1]), None);
    store.commit(NOW, put("a", "1", Expect::Absent)).expect("created");
    assert_eq!(store.next_wake(), Some(NOW + secs(3600)));

    store.flush_record(NOW, "delayed").expect("written");
    assert_eq!(store.next_wake(), None);
}

#[test]
fn flush_writes_all_deferred_batches_once() {
    let machine = Machine::default();
    let store = open(&machine).store;
    let before = store.ended_transactions();
    store.commit_all(NOW, ["a", "b"].map(|name| put(name, "1", Expect::Absent).deferred()).into());
    assert_eq!(store.ended_transactions(), before);

    store.flush_deferred(NOW).expect("written");
    store.persist(NOW, "uid", vec![1], Urgency::Soon);
    store.flush_deferred(NOW).expect("nothing to write");
    assert_eq!(store.ended_transactions(), before + 1);

    machine.cut_after(0);
    drop(store);
    machine.boot(0);
    let store = open(&machine).store;
    assert_eq!(["a", "b"].map(|name| body(&store, name).unwrap_or_default()), ["1", "1"]);
}

#[test]
fn batched_record_stays_pending_for_a_short_window() {
    let store = open(&Machine::default()).store;
    store.expedite_batched(NOW, "uid");
    store.expedite(NOW, "uid");
    store.persist(NOW, "uid", vec![1], Urgency::Soon);

    assert!(store.is_pending("uid"));
    assert_eq!(store.next_wake(), Some(NOW + Duration::from_millis(50)));
}
