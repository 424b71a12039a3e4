//! Encryption of Secrets, the migration of existing stores, and lost keys.

use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::PathBuf;

use flate2::read::GzDecoder;
use husk_core::Instant;
use husk_store::{Batch, CommitError, Expect, Follow, ObjectKey, Options, Store};
use tempfile::TempDir;

use crate::support::{Fault, Machine, body, open, options, put};

/// Text that occurs in every Secret of these tests.
const PLAIN: &str = "correct horse";

/// A directory with a store.
struct Dir(TempDir);

impl Dir {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a directory"))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Opens the store without a journal, and encrypts it if it is new.
    fn open(&self) -> Store {
        let is_new = !self.path("state.redb").exists();
        let opened = Store::open(&self.path("state.redb"), options()).expect("the store opens");
        assert_eq!(opened.set_aside, None);
        if is_new {
            opened.store.encrypt().expect("encrypted");
        }
        opened.store
    }

    /// Creates a store as the agent does.
    fn create(&self) -> Store {
        let options = Options { follow: Some(Follow::Periodically), ..options() };
        Store::open(&self.path("state.redb"), options).expect("the store opens").store
    }

    /// Creates a store without encryption.
    fn create_plain(&self) {
        fill(&Store::open(&self.path("state.redb"), options()).expect("the store opens").store);
        assert!(self.has_plain_text());
    }

    fn has_plain_text(&self) -> bool {
        let mut files = fs::read_dir(self.0.path()).expect("a directory");
        files.any(|file| has_plain_text(&fs::read(file.expect("an entry").path()).expect("a file")))
    }
}

fn has_plain_text(bytes: &[u8]) -> bool {
    bytes.windows(PLAIN.len()).any(|window| window == PLAIN.as_bytes())
}

fn secret(name: &str) -> ObjectKey {
    ObjectKey::new("secrets", "default", name)
}

fn put_secret(store: &Store, name: &str) -> Result<(), CommitError> {
    store.commit(Instant::ZERO, Batch::new().put(secret(name), "u", PLAIN.into(), Expect::Any)).map(drop)
}

fn has_secret(store: &Store, name: &str) -> bool {
    store.object(&secret(name)).is_some_and(|object| *object.body == *PLAIN.as_bytes())
}

/// Writes the pod `web` and the Secret `db`, and leaves a large deleted Secret in the free pages.
fn fill(store: &Store) {
    let large = Batch::new().put(secret("deleted"), "u", PLAIN.repeat(2000).into_bytes(), Expect::Absent);
    for batch in [large, put("web", "pod", Expect::Absent), Batch::new().delete(secret("deleted"), Expect::Present)] {
        store.commit(Instant::ZERO, batch).expect("committed");
    }
    put_secret(store, "db").expect("committed");
}

#[track_caller]
fn assert_filled(store: &Store) {
    assert_eq!((body(store, "web").as_deref(), store.locked_secrets()), (Some("pod"), None));
    assert!(has_secret(store, "db") && !has_secret(store, "deleted"));
}

#[test]
fn new_store_has_no_plain_secrets_or_tokens() {
    let dir = Dir::new();
    let store = dir.create();
    fill(&store);
    for resource in ["secrets.cluster.husk.dev", "tokens.cluster.husk.dev"] {
        let batch = Batch::new().put(ObjectKey::new(resource, "default", "copy"), "u", PLAIN.into(), Expect::Absent);
        store.commit(Instant::ZERO, batch).expect("committed");
    }
    drop(store);
    assert!(!dir.has_plain_text());
    assert_eq!(fs::metadata(dir.path("state.key")).expect("a key").permissions().mode() & 0o777, 0o600);
    assert_filled(&Store::open(&dir.path("state.redb"), options()).expect("the store opens").store);
}

#[test]
fn migration_overwrites_the_old_file() {
    let dir = Dir::new();
    dir.create_plain();
    let mut old = File::open(dir.path("state.redb")).expect("a file");
    let store = dir.open();
    put_secret(&store, "early").expect("committed");
    assert!(!dir.path("state.key").exists(), "opening and writing do not change the format");

    store.encrypt().expect("encrypted");
    put_secret(&store, "late").expect("committed");
    let mut bytes = Vec::new();
    old.read_to_end(&mut bytes).expect("read");
    assert!(!bytes.is_empty() && bytes.iter().all(|byte| *byte == 0));
    assert!(!dir.has_plain_text());
    drop(store);

    let store = dir.open();
    assert_filled(&store);
    assert!(has_secret(&store, "early") && has_secret(&store, "late"));
    let before = store.written();
    store.encrypt().expect("nothing to do");
    assert_eq!(store.written(), before);
}

#[test]
fn migration_survives_a_power_cut_at_every_operation() {
    let source = Machine::default();
    fill(&open(&source).store);
    let plain = source.store_file().expect("a file");
    for cut in 1..1000 {
        let machine = Machine::default();
        machine.replace_store(plain.clone());
        let store = open(&machine).store;
        machine.cut_after(cut);
        let is_complete = store.encrypt().is_ok();
        machine.boot(cut);
        drop(store);

        let store = open(&machine).store;
        assert_filled(&store);
        if !is_complete {
            store.encrypt().expect("encrypted");
        }
        assert!(!has_plain_text(&machine.store_file().expect("a file")), "cut after {cut} operations");
        drop(store);
        assert_filled(&open(&machine).store);
        if is_complete {
            assert!(cut > 5, "the migration has more operations than that");
            return;
        }
    }
    panic!("the migration never completed");
}

#[test]
fn interrupted_erasure_is_resumed() {
    let dir = Dir::new();
    dir.create_plain();
    let plain = fs::read(dir.path("state.redb")).expect("a file");
    // Before the replacement, the retired file is the store itself.
    fs::hard_link(dir.path("state.redb"), dir.path("state.redb.retired")).expect("linked");
    dir.open().encrypt().expect("encrypted");
    assert!(!dir.has_plain_text());

    fs::write(dir.path("state.redb.retired"), plain).expect("written");
    let store = dir.open();
    store.encrypt().expect("erased");
    assert!(!dir.has_plain_text());
    assert_filled(&store);
}

#[test]
fn hard_linked_backup_is_not_erased() {
    let dir = Dir::new();
    dir.create_plain();
    fs::hard_link(dir.path("state.redb"), dir.path("backup.redb")).expect("linked");
    dir.open().encrypt().expect("encrypted");
    assert_filled(&Store::open(&dir.path("backup.redb"), options()).expect("the store opens").store);
}

#[test]
fn failed_migration_can_be_repeated() {
    let machine = Machine::default();
    let store = open(&machine).store;
    fill(&store);
    machine.fail(Fault::Full);
    store.encrypt().expect_err("the disk is full");
    machine.fail(None);
    put_secret(&store, "other").expect("committed");
    store.encrypt().expect("encrypted");
    drop(store);
    assert!(!has_plain_text(&machine.store_file().expect("a file")));
    assert_filled(&open(&machine).store);
}

#[test]
fn secrets_return_with_their_key() {
    let dir = Dir::new();
    fill(&dir.open());
    let original = fs::read_to_string(dir.path("state.key")).expect("a key");
    fs::remove_file(dir.path("state.key")).expect("removed");

    let store = dir.open();
    let locked = store.locked_secrets().expect("a locked Secret");
    assert_eq!(locked.objects, [secret("db")]);
    assert!(locked.to_string().contains("state.key: it is missing"), "{locked}");
    assert!(!has_secret(&store, "db") && body(&store, "web").is_some());
    put_secret(&store, "new").expect("a new key is created");
    drop(store);

    // A rotation rewrites the file, which must keep the locked Secret.
    let second = fs::read_to_string(dir.path("state.key")).expect("a key");
    let third = "ab".repeat(32) + "\n";
    fs::write(dir.path("state.key"), format!("{third}{second}")).expect("written");
    dir.open().encrypt().expect("rotated");

    fs::write(dir.path("state.key"), format!("{third}{original}")).expect("written");
    let store = dir.open();
    assert_filled(&store);
    assert!(has_secret(&store, "new"));
}

#[test]
fn locked_secret_can_be_replaced() {
    let dir = Dir::new();
    fill(&dir.open());
    fs::write(dir.path("state.key"), "cd".repeat(32)).expect("written");
    let store = dir.open();
    assert!(store.locked_secrets().is_some_and(|locked| locked.reason.contains("no matching key")));
    put_secret(&store, "db").expect("committed");
    assert_filled(&store);
    drop(store);
    assert_filled(&dir.open());
}

#[test]
fn unusable_key_file_rejects_only_secrets() {
    let dir = Dir::new();
    symlink(dir.path("elsewhere"), dir.path("state.key")).expect("linked");
    let store = dir.create();
    let error = put_secret(&store, "db").expect_err("the target is missing").to_string();
    assert!(error.contains("state.key"), "{error}");
    symlink("/dev/zero", dir.path("elsewhere")).expect("linked");
    let error = put_secret(&store, "db").expect_err("the target is a device").to_string();
    assert!(error.contains("regular file"), "{error}");
    fs::remove_file(dir.path("elsewhere")).expect("removed");
    fs::write(dir.path("elsewhere"), "not a key").expect("written");
    let error = put_secret(&store, "db").expect_err("the key is invalid").to_string();
    assert!(error.contains("64 hexadecimal digits"), "{error}");
    store.commit(Instant::ZERO, put("web", "pod", Expect::Absent)).expect("committed");

    fs::write(dir.path("elsewhere"), "ef".repeat(32)).expect("written");
    put_secret(&store, "db").expect("committed");
    assert!(dir.path("state.key").is_symlink() && !dir.has_plain_text());
}

#[test]
fn released_store_is_migrated() {
    let (dir, mut bytes) = (Dir::new(), Vec::new());
    GzDecoder::new(&include_bytes!("fixtures/v1.redb.gz")[..]).read_to_end(&mut bytes).expect("a whole file");
    fs::write(dir.path("state.redb"), bytes).expect("written");
    let contents = || {
        let opened = Store::open(&dir.path("state.redb"), options()).expect("the store opens");
        let objects = [ObjectKey::new("pods", "default", "web"), ObjectKey::new("configmaps", "default", "large")];
        let objects = objects.map(|key| opened.store.object(&key).expect("an object"));
        (objects, opened.store.fact("address/6f1c"), opened.records.len() + opened.unreadable.len())
    };
    let before = contents();
    dir.open().encrypt().expect("encrypted");
    assert_eq!(contents(), before);
}

/// The fixture was encrypted with Python's `cryptography` package, so it also checks the documented format.
#[test]
fn object_version_2_is_read() {
    let dir = Dir::new();
    drop(dir.open());
    fs::write(dir.path("state.key"), include_str!("fixtures/object-v2.key")).expect("written");
    let database = redb::Database::create(dir.path("state.redb")).expect("opened");
    let transaction = database.begin_write().expect("begun");
    let table = redb::TableDefinition::<&[u8], &[u8]>::new("husk.objects");
    let (key, value) = (&b"secrets\0default\0db"[..], &include_bytes!("fixtures/object-v2.bin")[..]);
    transaction.open_table(table).expect("opened").insert(key, value).expect("inserted");
    transaction.commit().expect("committed");
    drop(database);

    let object = dir.open().object(&secret("db")).expect("a Secret");
    assert_eq!((&*object.uid, object.version), ("u1", 5));
    assert_eq!(&*object.body, br#"{"data":{"password":"aHVudGVyMg=="}}"#);
}
