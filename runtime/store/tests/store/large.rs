//! Tests for a bounded store: bodies that stay on disk, and the limit on growth.

use std::io::Write as _;
use std::sync::Arc;

use flate2::write::ZlibEncoder;
use flate2::{Compression, Crc};
use husk_core::Instant;
use husk_store::{
    Batch, Bounds, CommitError, Expect, Follow, InvalidWrite, LOSS_FACT, Object, ObjectKey, Options, ReadFailure,
    Scope, Store,
};
use husk_test_support::counting;

use crate::journal::{FILES, JOURNALS, create, names};
use crate::support::sim::{Bad, Random};
use crate::support::{self, Fault, Machine, options};

const SIZE: usize = 67_000;
const COUNT: u64 = 20;
const SECRETS: Scope<'static> = Scope { resource: "secrets", namespace: None };
const ALL_FILES: [&str; 4] = [FILES[0], FILES[1], FILES[2], "key"];
const BOUNDS: Bounds = Bounds { max_bytes: None, summarize: Some(|body| body.get(..16).map(Vec::from)) };

fn key(n: u64) -> ObjectKey {
    ObjectKey::new("secrets", "default", &format!("{n:03}"))
}

fn body(seed: u64) -> Vec<u8> {
    let mut random = Random(seed + 1);
    let mut body = Vec::with_capacity(SIZE);
    (0..SIZE / 8).for_each(|_| body.extend_from_slice(&random.next().to_le_bytes()));
    body
}

fn put(n: u64, seed: u64) -> Batch {
    Batch::new().put(key(n), "u", body(seed), Expect::Any)
}

fn commit(store: &Store, batch: Batch) {
    store.commit(Instant::ZERO, batch).expect("committed");
}

fn open_with(machine: &Machine, follow: Follow, bounds: Bounds) -> Store {
    Store::open_on(machine.medium(), Options { follow: Some(follow), bounds, ..options() }).expect("it opens").store
}

fn open(machine: &Machine) -> Store {
    open_with(machine, Follow::Periodically, BOUNDS)
}

/// Makes the store write a snapshot.
fn compact(store: &Store) {
    store.apply_unwritten(Batch::new()).expect("applied");
    store.maintain();
}

/// Returns a store whose Secrets are all stubs, and in one snapshot.
fn filled() -> (Machine, Store) {
    let machine = Machine::default();
    let store = open(&machine);
    (0..COUNT).for_each(|n| commit(&store, put(n, n)));
    compact(&store);
    assert!(store.list(SECRETS).objects.iter().all(|object| object.summary().is_some()));
    (machine, store)
}

fn object(store: &Store, n: u64) -> Arc<Object> {
    store.object(&key(n)).expect("it exists")
}

#[track_caller]
fn assert_bodies(store: &Store, numbers: impl IntoIterator<Item = u64>) {
    for n in numbers {
        assert!(*store.load(&object(store, n)).expect("readable").body == *body(n), "{n}");
    }
}

/// Returns a page in the middle of the last copy of a Secret.
fn page_of(machine: &Machine, n: u64) -> usize {
    let name = format!("default\0{n:03}");
    let file = machine.file(JOURNALS[0]).expect("a file");
    file.windows(name.len()).rposition(|it| it == name.as_bytes()).expect("found") / 4096 + 5
}

#[test]
fn memory_and_files_stay_small() {
    const MANY: u64 = 150;
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("state.redb");
    let open = || {
        Store::open(&path, Options { follow: Some(Follow::Periodically), bounds: BOUNDS, ..options() })
            .expect("it opens")
            .store
    };

    let before = counting::live_bytes();
    let store = open();
    (0..MANY).for_each(|n| commit(&store, put(n, n)));
    store.shorten_history();
    assert!(counting::live_bytes() - before < 2 << 20);
    store.close(Instant::ZERO).expect("closed");

    let (peak, store) = counting::peak_bytes(open);
    assert!(peak < 2 << 20, "{peak}");
    let (peak, ()) = counting::peak_bytes(|| compact(&store));
    assert!(peak < 3 << 20, "{peak}");
    assert_bodies(&store, 0..MANY);

    let files = dir.path().read_dir().expect("listed").flatten();
    let bytes: u64 = files.map(|file| file.metadata().expect("a file").len()).sum();
    assert!(bytes < 5 * MANY * SIZE as u64, "{bytes}");
}

#[test]
fn either_copy_serves_bodies_on_a_read_only_disk() {
    let (original, _) = filled();
    for name in JOURNALS {
        let machine = original.with_files(&ALL_FILES);
        machine.fail(Fault::ReadOnly);
        let store = open(&machine);
        assert_eq!(object(&store, 0).summary(), Some(&body(0)[..16]));

        machine.spoil(name, Bad::Unreadable, 0..usize::MAX);
        assert_bodies(&store, 0..COUNT);
    }
}

#[test]
fn read_allocates_only_the_row_and_the_body() {
    let (_, store) = filled();
    assert_bodies(&store, [0]);

    let before = counting::total_bytes();
    store.load(&object(&store, 1)).expect("readable");
    let bytes = counting::total_bytes() - before;
    assert!(bytes < 2 * SIZE as i64 + 20_000, "{bytes}");
}

#[test]
fn unchanged_body_gets_no_new_version() {
    let (_, store) = filled();
    let version = store.version();
    commit(&store, put(0, 0));
    assert_eq!(store.version(), version);
}

#[test]
fn replaced_body_outlasts_its_pages() {
    let (_, store) = filled();
    let since = store.version();
    commit(&store, put(0, 99).delete(key(1), Expect::Present));
    (0..3).for_each(|_| compact(&store));

    let changes = store.changes(SECRETS, since, 9).expect("retained").changes;
    assert!(*store.load(changes[0].previous.as_ref().expect("modified")).expect("kept").body == *body(0));
    assert!(*store.load(&changes[1].object).expect("kept").body == *body(1));
}

// spec: NODE-04
#[test]
fn unreadable_bodies_are_kept_and_stop_no_write() {
    let (machine, store) = filled();
    for page in [3, 7].map(|n| page_of(&machine, n)) {
        JOURNALS.iter().for_each(|name| machine.spoil(name, Bad::Unreadable, page..page + 1));
    }
    assert!(matches!(store.load(&object(&store, 3)).expect_err("unreadable").cause, ReadFailure::Unreadable(_)));

    store.maintain();
    assert!(store.needs_maintenance());
    create(&store, "new");
    commit(&store, Batch::new().delete(key(7), Expect::Present).essential());

    machine.cure();
    assert_bodies(&store, [3]);
    machine.boot(1);
    let store = open(&machine);
    assert_bodies(&store, (0..COUNT).filter(|n| *n != 7));
    assert_eq!(names(&store), ["new"]);
    assert_eq!((store.object(&key(7)), store.fact(LOSS_FACT)), (None, None));
}

#[test]
fn bodies_that_were_unreadable_at_the_start_return() {
    let (machine, _) = filled();
    let page = page_of(&machine, 3);
    JOURNALS.iter().for_each(|name| machine.spoil(name, Bad::Unreadable, 0..page));
    let store = open(&machine);
    assert!(store.is_incomplete());
    assert_bodies(&store, 5..COUNT);

    machine.cure();
    store.take_back(&|_| {});
    assert!(!store.has_unread());
    assert_bodies(&store, 0..COUNT);
}

#[test]
fn damage_to_both_copies_costs_one_object() {
    let (machine, store) = filled();
    let page = page_of(&machine, 3);
    let stopped = machine.with_files(&ALL_FILES);
    for copy in 0..2 {
        for machine in [&machine, &stopped] {
            let file = machine.medium().open_journal(copy).expect("opened");
            file.write(page as u64 * 4096, &[0; 9]).expect("written");
        }
    }

    store.maintain();
    for store in [store, open(&stopped)] {
        assert!(store.object(&key(3)).is_none() && store.fact(LOSS_FACT).is_some());
        assert_bodies(&store, (0..COUNT).filter(|n| *n != 3));
        assert!(!store.needs_maintenance());
    }
}

#[test]
fn running_store_restores_removed_files() {
    let (machine, store) = filled();
    FILES.iter().for_each(|name| machine.replace(name, Vec::new()));
    store.maintain();
    assert_bodies(&open(&machine.with_files(&ALL_FILES)), 0..COUNT);
}

// spec: NODE-04
#[test]
fn power_cut_during_a_long_snapshot_loses_nothing() {
    let (original, _) = filled();
    for operations in (0..800).step_by(133) {
        let machine = original.with_files(&ALL_FILES);
        let store = open(&machine);
        machine.cut_after(operations);
        compact(&store);

        machine.boot(operations);
        let store = open(&machine);
        assert_bodies(&store, 0..COUNT);
        assert_eq!(store.fact(LOSS_FACT), None, "cut after {operations} operations");
    }
}

#[test]
fn full_disk_allows_snapshots_and_deletions() {
    let (machine, store) = filled();
    machine.fail(Fault::NoFreeBlock);
    for n in 0..3 {
        compact(&store);
        commit(&store, Batch::new().delete(key(n), Expect::Present).essential());
        assert!(!store.is_refused());
    }
    assert_bodies(&store, 3..COUNT);
}

#[test]
fn database_has_large_bodies_until_the_trial_ends() {
    let machine = Machine::default();
    commit(&support::open(&machine).store, put(0, 0));
    let store = open_with(&machine, Follow::EveryCommit, BOUNDS);
    (1..COUNT).for_each(|n| commit(&store, put(n, n)));
    assert_bodies(&support::open(&machine.with_files(&["store"])).store, 0..COUNT);
    drop(store);

    let store = open(&machine);
    store.encrypt().expect("encrypted");
    assert_bodies(&store, 0..COUNT);
    let plain = body(COUNT - 1);
    assert!(!FILES.iter().any(|name| machine.file(name).expect("a file").windows(16).any(|it| it == &plain[..16])));

    // A version without a journal does not see the bodies, and does not delete them either.
    let machine = machine.with_files(&ALL_FILES);
    assert!(support::open(&machine).store.list(SECRETS).objects.is_empty());
    assert_bodies(&open(&machine), 0..COUNT);
}

#[test]
fn oversized_store_opens_and_only_shrinks() {
    let (machine, _) = filled();
    let store = open_with(&machine, Follow::Periodically, Bounds { max_bytes: Some(4 * SIZE as u64), ..BOUNDS });
    let error = store.commit(Instant::ZERO, put(COUNT, 0)).expect_err("refused");
    assert!(matches!(error, CommitError::Invalid(InvalidWrite::TooLarge { .. })), "{error}");

    create(&store, "replacement");
    let pod = support::put("large", &"x".repeat(SIZE), Expect::Any);
    assert!(store.commit(Instant::ZERO, pod).is_err());
    commit(&store, support::put("replacement", &"x".repeat(SIZE), Expect::Any).essential());
    commit(&store, Batch::new().delete(support::pod("replacement"), Expect::Present));

    commit(&store, put(0, 99));
    (2..COUNT).for_each(|n| commit(&store, Batch::new().delete(key(n), Expect::Present)));

    let outcomes = store.commit_all(Instant::ZERO, vec![put(2, 2), put(3, 3)]);
    assert!(outcomes[0].is_ok() && outcomes[1].is_err());
}

/// Returns a journal with one snapshot as release 3 writes it: a zlib stream without restarts.
fn journal_of_release_3() -> Vec<u8> {
    const CAPACITY: usize = 800;

    let mut stream = ZlibEncoder::new(Vec::new(), Compression::new(2));
    for n in 0..COUNT {
        let object = postcard::to_allocvec(&(1_u8, n, "u", body(n))).expect("encoded");
        let row = (0_u8, format!("secrets\0default\0{n:03}"), Some(object));
        stream.write_all(&postcard::to_allocvec(&row).expect("encoded")).expect("compressed");
    }
    let stream = stream.finish().expect("compressed");

    let chunks: Vec<&[u8]> = stream.chunks(4032).collect();
    let mut file = Vec::new();
    for index in 0..CAPACITY {
        let (kind, payload) = chunks.get(index).map_or((2_u8, &[][..]), |chunk| (0, *chunk));
        let fields = (kind, 1_u64, 0_u64, index, chunks.len(), CAPACITY, payload);
        let mut checked = postcard::to_allocvec(&fields).expect("encoded");
        checked.resize(4084, 0);

        let mut crc = Crc::new();
        crc.update(&checked);
        file.extend([&b"huskjnl1"[..], &crc.sum().to_le_bytes(), &checked].concat());
    }
    file
}

#[test]
fn snapshot_without_restarts_serves_bodies() {
    let journal = journal_of_release_3();
    for fault in [Some(Fault::ReadOnly), None] {
        let machine = Machine::default();
        JOURNALS.iter().for_each(|name| machine.replace(name, journal.clone()));
        machine.fail(fault);

        let store = open(&machine);
        assert!(object(&store, 0).summary().is_some());
        assert_bodies(&store, (0..COUNT).chain([9, 0, 12]));
    }
}

#[test]
fn chosen_bodies_outlast_the_disk_within_a_limit() {
    let (machine, store) = filled();
    let readable = || (0..COUNT).filter(|n| store.load(&object(&store, *n)).is_ok()).count();
    let keys: Vec<ObjectKey> = (0..COUNT).flat_map(|n| [key(n), key(n)]).collect();
    store.keep_in_memory(&keys).expect("readable");
    compact(&store);

    JOURNALS.iter().for_each(|name| machine.spoil(name, Bad::Unreadable, 0..usize::MAX));
    assert_eq!(readable(), (1 << 20) / SIZE);

    store.keep_in_memory(&[key(COUNT - 1), key(1)]).expect_err("one is unreadable");
    assert_bodies(&store, [1]);
    assert_eq!(readable(), 1);
}
