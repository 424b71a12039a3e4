//! In-memory storage that keeps objects as JSON text, which takes a fraction of the memory of a parsed object.
//!
//! Texts and keys are appended to shared chunks. As single allocations they would be scattered among those of the pods
//! that they outlive, and keep many pages of the heap from being returned to the system.

mod record;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use bytes::BytesMut;
use husk_api::object::encode_readable;
use serde_json::Value;
use tokio::sync::watch;

use self::record::Record;
use crate::storage::changes::{Feed, Update, Watch};
use crate::storage::{Expected, Key, Object, Scope, Snapshot, Storage, StorageError, not_readable, set_revision};

/// Default number of changes that are kept for watches.
const HISTORY: usize = 1024;
/// Maximum total size of those changes in bytes. The latest change is kept whatever its size.
const HISTORY_BYTES: usize = 4 << 20;
/// Size in bytes above which an object is evicted before all smaller ones.
const LARGE: usize = 16 << 10;
/// Number of revisions by which a warning outlasts the other events.
const WARNING_LEAD: u64 = 10_000;

/// A storage without a disk, for events, leases and short-lived nodes.
#[derive(Debug)]
pub struct Memory(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    state: Mutex<State>,
    revision: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct State {
    /// The objects, sorted by [packed key](pack_key).
    objects: Vec<Record>,
    /// The unused end of the latest chunk.
    chunk: BytesMut,
    /// The latest changes. Their revisions are consecutive.
    history: VecDeque<PackedChange>,
    history_bytes: usize,
    max_history: usize,
    /// Total size of the objects' JSON.
    bytes: usize,
    /// The total size above which objects are evicted.
    max_bytes: Option<usize>,
}

#[derive(Clone, Debug)]
struct PackedChange {
    before: Option<Record>,
    after: Option<Record>,
}

impl PackedChange {
    fn bytes(&self) -> usize {
        self.before.iter().chain(&self.after).map(Record::json_bytes).sum()
    }
}

impl State {
    /// Returns the index of an object, or that at which it would be inserted.
    fn position(&self, key: &[u8]) -> Result<usize, usize> {
        self.objects.binary_search_by(|record| record.key().cmp(key))
    }

    fn get(&self, key: &[u8]) -> Option<Record> {
        self.position(key).ok().map(|index| self.objects[index].clone())
    }

    /// Replaces or removes an object, and adds the change to the history.
    fn apply(&mut self, revision: u64, key: &[u8], json: Option<&[u8]>) {
        let after = json.map(|json| Record::new(&mut self.chunk, revision, key, json));
        let (index, before) = match self.position(key) {
            Ok(index) => (index, Some(self.objects.remove(index))),
            Err(index) => (index, None),
        };
        if let Some(after) = &after {
            self.objects.insert(index, after.clone());
        }
        self.bytes += json.map_or(0, <[u8]>::len);
        self.bytes -= before.as_ref().map_or(0, Record::json_bytes);

        let change = PackedChange { before, after };
        self.history_bytes += change.bytes();
        while (self.history.len() == self.max_history || self.history_bytes > HISTORY_BYTES)
            && let Some(oldest) = self.history.pop_front()
        {
            self.history_bytes -= oldest.bytes();
        }
        self.history.push_back(change);
    }

    /// Returns the next object to evict, if the limit is exceeded. The object of revision `kept` stays.
    fn victim(&self, kept: u64) -> Option<Record> {
        self.max_bytes.filter(|max| self.bytes > *max)?;
        let others = self.objects.iter().filter(|record| record.revision() != kept);
        let rank = |record: &Record| record.revision() + if record.is_warning() { WARNING_LEAD } else { 0 };
        others.min_by_key(|record| (record.json_bytes() <= LARGE, rank(record))).cloned()
    }
}

/// Returns the parts of a key separated by NUL, which sorts in the order of the keys.
fn pack_key(key: &Key) -> Vec<u8> {
    [&*key.resource, &key.namespace, &key.name].join("\0").into_bytes()
}

fn unpack_key(packed: &[u8]) -> Key {
    let text = String::from_utf8_lossy(packed);
    let mut parts = text.splitn(3, '\0');
    let [resource, namespace, name] = [(); 3].map(|()| parts.next().unwrap_or_default());
    Key::new(resource, namespace, name)
}

impl Memory {
    /// Creates an empty storage that keeps up to `history` changes for watches.
    pub fn new(history: usize) -> Self {
        let state = Mutex::new(State { max_history: history.max(1), ..State::default() });
        // Revision 0 means "any" to clients.
        Self(Arc::new(Inner { state, revision: watch::Sender::new(1) }))
    }

    /// Creates a storage that deletes objects to stay within `max_bytes` of JSON: first the large ones, then the least
    /// recently written.
    pub fn evicting(max_bytes: usize) -> Self {
        let storage = Self::default();
        storage.0.state().max_bytes = Some(max_bytes);
        storage
    }
}

impl Default for Memory {
    fn default() -> Self {
        Self::new(HISTORY)
    }
}

impl Inner {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces or removes an object that meets the precondition. Returns the new revision and the previous object.
    fn write(&self, key: &Key, expected: Expected, json: Option<&[u8]>) -> Result<(u64, Option<Record>), StorageError> {
        let key = pack_key(key);
        let mut state = self.state();
        let before = state.get(&key);
        if expected != before.as_ref().map_or(Expected::Absent, |before| Expected::Revision(before.revision())) {
            return Err(StorageError::Conflict);
        }

        let revision = *self.revision.borrow() + 1;
        state.apply(revision, &key, json);

        let mut latest = revision;
        while let Some(victim) = state.victim(revision) {
            latest += 1;
            state.apply(latest, victim.key(), None);
        }
        self.revision.send_replace(latest);
        Ok((revision, before))
    }

    /// Returns the change that follows a revision, if there is one.
    fn change_after(&self, since: u64) -> Result<Option<PackedChange>, StorageError> {
        let state = self.state();
        let current = *self.revision.borrow();
        let oldest = current - state.history.len() as u64;
        match since.checked_sub(oldest) {
            _ if since > current => Err(StorageError::Future { asked: since, current }),
            Some(index) => Ok(state.history.get(index as usize).cloned()),
            None => Err(StorageError::Expired { asked: since, oldest }),
        }
    }
}

#[async_trait]
impl Storage for Memory {
    fn revision(&self) -> u64 {
        *self.0.revision.borrow()
    }

    async fn write(&self, key: &Key, expected: Expected, mut object: Value) -> Result<Object, StorageError> {
        // This creates the metadata, into which the revision is spliced.
        set_revision(&mut object, 0);
        let json = encode_readable(&object).map_err(not_readable)?;
        let (revision, _) = self.0.write(key, expected, Some(&json))?;
        Ok(Object::from_canonical(json.into(), revision))
    }

    async fn read(&self, key: &Key) -> Result<Option<Object>, StorageError> {
        let found = self.0.state().get(&pack_key(key));
        Ok(found.as_ref().map(Record::object))
    }

    async fn snapshot(&self, scope: &Scope, after: Option<&Key>) -> Result<Snapshot, StorageError> {
        let prefix = match &scope.namespace {
            Some(namespace) => format!("{}\0{namespace}\0", scope.resource),
            None => format!("{}\0", scope.resource),
        };
        let after = after.map(pack_key).unwrap_or_default();

        let state = self.0.state();
        let is_selected = |key: &[u8]| key.starts_with(prefix.as_bytes()) && key > after.as_slice();
        let records: Vec<Record> = state.objects.iter().filter(|record| is_selected(record.key())).cloned().collect();
        Ok(Snapshot::new(self.revision(), records.len(), Arc::new(move |index: usize| Ok(records[index].object()))))
    }

    async fn create_encoded(&self, key: &Key, json: &[u8]) -> Result<(), StorageError> {
        self.0.write(key, Expected::Absent, Some(json)).map(drop)
    }

    async fn erase(&self, key: &Key, revision: u64) -> Result<Object, StorageError> {
        let (revision, before) = self.0.write(key, Expected::Revision(revision), None)?;
        Ok(before.ok_or(StorageError::Conflict)?.object().with_revision(revision))
    }

    fn watch(&self, scope: Scope, since: u64) -> Result<Watch, StorageError> {
        self.0.change_after(since)?;
        Ok(Box::new(Reader { storage: self.0.clone(), scope, seen: since }))
    }
}

struct Reader {
    storage: Arc<Inner>,
    scope: Scope,
    seen: u64,
}

#[async_trait]
impl Feed for Reader {
    async fn next_update(&mut self) -> Result<Update, StorageError> {
        let mut newest = self.storage.revision.subscribe();
        loop {
            let Some(PackedChange { before, after }) = self.storage.change_after(self.seen)? else {
                // This cannot fail, because `self.storage` owns the sender.
                let _ = newest.changed().await;
                continue;
            };
            self.seen += 1;

            let key = unpack_key(after.as_ref().or(before.as_ref()).map(Record::key).unwrap_or_default());
            if self.scope.has(&key) {
                let [before, after] = [before, after].map(|record| record.as_ref().map(Record::object));
                return Ok(Update { revision: self.seen, key, before, after });
            }
        }
    }

    fn revision(&self) -> u64 {
        self.seen
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn large_objects_are_evicted_first_and_watches_see_it() {
        let storage = Memory::evicting(350_000);
        let scope = Scope { resource: "events".into(), namespace: None };
        let mut watch = storage.watch(scope.clone(), 1).expect("a watch");
        let mut deleted = 0;
        for index in 0..50 {
            let object = json!({"index": index, "message": "x".repeat(if index == 0 { 1 } else { 100_000 })});
            storage
                .write(&Key::new("events", "a", &index.to_string()), Expected::Absent, object)
                .await
                .expect("stored");
            while let Some(change) = watch.next_update().now_or_never() {
                deleted += usize::from(change.expect("retained").after.is_none());
            }
        }

        let kept = storage.snapshot(&scope, None).await.expect("readable").into_vec().expect("readable");
        assert_eq!(Vec::from_iter(kept.iter().filter_map(|object| object.field("index").as_i64())), [0, 47, 48, 49]);
        assert_eq!(deleted, 46);
        assert!(storage.0.state().history.iter().map(PackedChange::bytes).sum::<usize>() <= HISTORY_BYTES);
    }

    #[tokio::test]
    async fn writes_are_conditional_and_watches_expire() {
        let storage = Memory::new(2);
        let key = Key::new("events", "a", "started");
        let write = |expected| storage.write(&key, expected, json!({"count": 1}));

        let created = write(Expected::Absent).await.expect("created");
        assert_eq!(created.to_value(), json!({"count": 1, "metadata": {"resourceVersion": "2"}}));
        assert_eq!(write(Expected::Absent).await.err(), Some(StorageError::Conflict));
        assert_eq!(write(Expected::Revision(2)).await.expect("updated").revision(), 3);
        assert_eq!(storage.erase(&key, 2).await.err(), Some(StorageError::Conflict));
        assert_eq!(storage.erase(&key, 3).await.expect("deleted").revision(), 4);

        let watch = |since| storage.watch(Scope { resource: "events".into(), namespace: None }, since).err();
        assert_eq!(watch(1), Some(StorageError::Expired { asked: 1, oldest: 2 }));
        assert_eq!([watch(2), watch(4)], [None, None]);
        assert_eq!(watch(5), Some(StorageError::Future { asked: 5, current: 4 }));
    }
}
