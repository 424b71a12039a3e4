//! Tests for group commit and for the length of the history.

use husk_core::Instant;
use husk_core::io::Urgency;
use husk_store::{Batch, CommitError, Committed, Expect, Store, WatchError};

use crate::support::{Fault, Machine, PODS, open, pod, put};

/// Returns batches that create, replace and delete a few objects, some of them twice in a row or in conflict.
fn batches() -> Vec<Batch> {
    let batch = |step: u64| {
        let name = format!("web-{}", step * step % 11);
        match step % 7 {
            0 | 1 => put(&name, &step.to_string(), Expect::Absent),
            2 => put(&name, &step.to_string(), Expect::Present),
            3 => Batch::new().status(pod(&name), vec![step as u8], Expect::Any),
            4 => Batch::new().delete(pod(&name), Expect::Present).essential(),
            5 => put(&name, "same", Expect::Any).status(pod(&name), vec![1], Expect::Present),
            _ if step.is_multiple_of(5) => Batch::new().fact("count", vec![step as u8]),
            _ => put(&name, "same", Expect::Any),
        }
    };
    (0..200).map(batch).collect()
}

fn observe(store: &Store, since: u64, outcomes: &[Result<Committed, CommitError>]) -> String {
    format!("{outcomes:?} {:?} {:?} {:?}", store.list(PODS), store.changes(PODS, since, 1000), store.fact("count"))
}

#[test]
fn groups_have_the_results_of_single_commits() {
    for is_full in [false, true] {
        let [single, grouped] = [false, true].map(|is_grouped| {
            let machine = Machine::default();
            let store = open(&machine).store;
            store.commit(Instant::ZERO, put("web-5", "first", Expect::Absent)).expect("created");
            let (since, before) = (store.version(), store.ended_transactions());
            if is_full {
                machine.fail(Fault::Full);
            }
            let outcomes = match is_grouped {
                true => store.commit_all(Instant::ZERO, batches()),
                false => batches().into_iter().map(|batch| store.commit(Instant::ZERO, batch)).collect(),
            };
            assert!(outcomes.iter().any(Result::is_ok) && outcomes.iter().any(Result::is_err));
            let (seen, transactions) = (observe(&store, since, &outcomes), store.ended_transactions() - before);
            drop(store);
            (seen, transactions, (!is_full).then(|| open(&machine).store.list(PODS).objects))
        });
        assert_eq!((&single.0, &single.2), (&grouped.0, &grouped.2));
        assert!(is_full || grouped.1 < single.1, "{} and {} transactions", grouped.1, single.1);
    }
}

#[test]
fn independent_batches_and_due_records_share_one_transaction() {
    let machine = Machine::default();
    let store = open(&machine).store;
    let before = store.written().transactions;
    store.persist(Instant::ZERO, "uid", vec![0, 1], Urgency::Soon);
    let batches = (0..50).map(|n| put(&format!("web-{n}"), "1", Expect::Absent)).collect();
    assert!(store.commit_all(Instant::ZERO, batches).iter().all(Result::is_ok));
    assert_eq!((store.written().transactions - before, store.is_pending("uid")), (1, false));
    drop(store);
    assert_eq!(open(&machine).store.list(PODS).objects.len(), 50);
}

#[test]
fn large_batches_get_their_own_transactions() {
    let store = open(&Machine::default()).store;
    let before = store.written().transactions;
    let batches = (0..4).map(|n| put(&format!("web-{n}"), &"x".repeat(800 << 10), Expect::Absent)).collect();
    assert!(store.commit_all(Instant::ZERO, batches).iter().all(Result::is_ok));
    assert_eq!(store.written().transactions - before, 4);
}

#[test]
fn only_volatile_batches_commit_in_memory() {
    let store = open(&Machine::default()).store;
    let batch = store.try_commit_in_memory(put("web", "1", Expect::Absent)).expect_err("it needs the disk");
    let version = store.commit(Instant::ZERO, batch).expect("created").version;
    let status = || store.try_commit_in_memory(Batch::new().status(pod("web"), vec![1], Expect::Version(version)));
    assert_eq!(status().expect("in memory").expect("written").version, version + 1);
    assert!(matches!(status(), Ok(Err(CommitError::Conflict(_)))));
}

#[test]
fn shortened_history_keeps_the_latest_changes() {
    let store = open(&Machine::default()).store;
    store.commit(Instant::ZERO, put("web", &"x".repeat(100_000), Expect::Absent)).expect("created");
    let start = store.version();
    for step in 0..1000_u32 {
        let status = Batch::new().status(pod("web"), step.to_le_bytes().repeat(250), Expect::Any);
        store.commit(Instant::ZERO, status).expect("written");
    }
    assert_eq!(store.changes(PODS, start, 2000).expect("the body is shared").changes.len(), 1000);
    store.shorten_history();
    assert!(matches!(store.changes(PODS, start, 2000), Err(WatchError::Expired { .. })));
    assert_eq!(store.changes(PODS, store.version() - 100, 2000).expect("kept").changes.len(), 100);
}
