//! Storage of API objects in the agent's store.

use std::collections::VecDeque;
use std::sync::Arc;

use async_trait::async_trait;
use husk_apiserver::{Change, Expected, Feed, Key, Page, Scan, Scope, Shared, Storage, StorageError, Watch};
use husk_node::host::clock::Clock;
use husk_store::internal::apply_unwritten;
use husk_store::{Batch, ChangeKind, CommitError, Expect, ObjectKey, Store, WatchError};
use husk_util::internal::{progress, run_blocking};
use serde_json::Value;
use tokio::sync::watch;

use super::commit_queue::CommitQueue;
use super::decoded::{Decoded, Parsed, decode};
use super::unreadable::read_back;
use super::wear::{Wear, is_deferrable};
use super::{condition_times, volatile};
use crate::health::Health;
use crate::status::pod_object::is_mirror_pod;

/// Maximum number of changes that a watch fetches from the store at once.
const CHUNK: usize = 64;

/// The API server's storage interface, implemented on the store.
pub(crate) struct StoreStorage {
    store: Arc<Store>,
    commits: Arc<CommitQueue>,
    decoded: Decoded,
    /// Receives the store's version whenever it changes.
    version: watch::Receiver<u64>,
    health: Arc<Health>,
}

impl StoreStorage {
    /// Creates the storage. `version` must be updated by the store.
    pub(crate) fn new(
        store: Arc<Store>,
        clock: Clock,
        version: watch::Receiver<u64>,
        health: Arc<Health>,
        wear: Wear,
    ) -> Self {
        Self {
            commits: CommitQueue::new(store.clone(), clock, wear),
            decoded: Decoded::default(),
            store,
            version,
            health,
        }
    }

    /// Commits a batch, and returns the object that its last write produced.
    async fn commit(&self, batch: Batch, parsed: Option<Parsed>) -> Result<Shared, StorageError> {
        let written =
            self.commits.commit(batch).await.ok_or_else(|| StorageError::Failed("the store is closed".into()));
        // A loop that writes many objects to a slow disk has not stalled.
        progress();
        let committed = written?.map_err(|error| match error {
            CommitError::Conflict(_) => StorageError::Conflict,
            CommitError::Disk(disk_error) => {
                self.health.store.record_failure(&disk_error);
                StorageError::Failed(format!("the change was not stored: {disk_error}, then repeat the request"))
            }
            CommitError::Invalid(_) => StorageError::Failed(error.to_string()),
        })?;
        Ok(self.decoded.get_written(committed.objects.last().ok_or(StorageError::Conflict)?, parsed))
    }

    /// Creates an object that every start creates again. If the disk refuses it, it stays in memory, so that a failing
    /// node and its static pods remain visible.
    async fn create_derived(&self, batch: Batch, key: &ObjectKey) -> Result<Shared, StorageError> {
        let error = match self.commit(batch.clone(), None).await {
            // On a full disk, further mirror pods would use up the space that is reserved for deletions.
            Err(error @ StorageError::Failed(_)) if key.resource() == "nodes" || !self.health.store.is_full() => error,
            result => return result,
        };

        let store = self.store.clone();
        match run_blocking(move || apply_unwritten(&store, batch)).await {
            Ok(Ok(applied)) => applied.objects.last().map(|object| self.decoded.get(object)).ok_or(error),
            _ => Err(error),
        }
    }
}

#[async_trait]
impl Storage for StoreStorage {
    fn revision(&self) -> u64 {
        self.store.version()
    }

    async fn get(&self, key: &Key) -> Result<Option<Shared>, StorageError> {
        Ok(self.store.object(&key_of(key)).map(|object| self.decoded.get(&object)))
    }

    async fn list(&self, scope: &Scope, after: Option<&Key>) -> Result<Page, StorageError> {
        self.scan(scope, after).await?.into_page()
    }

    async fn scan(&self, scope: &Scope, after: Option<&Key>) -> Result<Scan, StorageError> {
        let mut list =
            self.store.list(husk_store::Scope { resource: &scope.resource, namespace: scope.namespace.as_deref() });
        if let Some(after) = after.map(key_of) {
            list.objects.drain(..list.objects.partition_point(|object| object.key <= after));
        }
        Ok(Scan::new(list.version, list.objects.into_iter().map(|object| Ok(decode(&object)))))
    }

    async fn put(&self, key: &Key, expected: Expected, mut object: Value) -> Result<Shared, StorageError> {
        let expect = match expected {
            Expected::Absent => Expect::Absent,
            Expected::Revision(revision) => Expect::Version(revision),
        };
        condition_times::encode(&key.resource, &mut object);
        let status = volatile::split_off(&key.resource, &mut object);
        if let Some(metadata) = object["metadata"].as_object_mut() {
            metadata.remove("resourceVersion");
        }
        let uid = object["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
        // Marking an object for deletion and removing its finalizers have to work on a full disk.
        let is_deletion =
            !object["metadata"]["deletionTimestamp"].is_null() || husk_api::storage::is_claim_deleted(&object);
        let may_wait = is_deferrable(&key.resource, Some(&object));
        let is_derived = &*key.resource == "nodes" || (&*key.resource == "pods" && is_mirror_pod(&object));
        let derived = (is_derived && expected == Expected::Absent).then(|| key_of(key));

        let parsed = Parsed { body: read_back(&object)?, status: status.map(|part| read_back(&part)).transpose()? };
        drop(object);

        let key = key_of(key);
        let body = parsed.body.text.clone();
        let before = self.store.object(&key);
        let same_body = before.is_some_and(|before| *before.uid == *uid && *before.body == *body);
        let batch = match parsed.status.as_ref().map(|status| status.text.clone()) {
            // A change of only the status needs no disk write.
            Some(status) if same_body && expected != Expected::Absent => Batch::new().status(key, status, expect),
            Some(status) => Batch::new().put_with_status(key, &uid, body, status, expect),
            None => Batch::new().put(key, &uid, body, expect),
        };
        let batch = if may_wait { batch.deferred() } else { batch };
        if let Some(key) = derived {
            return self.create_derived(batch, &key).await;
        }
        self.commit(if is_deletion { batch.essential() } else { batch }, Some(parsed)).await
    }

    async fn delete(&self, key: &Key, revision: u64) -> Result<Shared, StorageError> {
        let batch = Batch::new().delete(key_of(key), Expect::Version(revision)).essential();
        self.commit(if is_deferrable(&key.resource, None) { batch.deferred() } else { batch }, None).await
    }

    fn watch(&self, scope: Scope, since: u64) -> Result<Watch, StorageError> {
        let mut reader = Reader {
            store: self.store.clone(),
            decoded: self.decoded.clone(),
            scope,
            fetched: since,
            delivered: since,
            waiting: VecDeque::new(),
            version: self.version.clone(),
        };
        // Fetch once, so that an expired or future revision fails immediately.
        reader.fetch()?;
        Ok(Box::new(reader))
    }
}

/// A watch that reads the changes of one scope from the store.
struct Reader {
    store: Arc<Store>,
    decoded: Decoded,
    scope: Scope,
    /// Version up to which changes have been fetched from the store.
    fetched: u64,
    /// Version up to which changes have been delivered.
    delivered: u64,
    waiting: VecDeque<Arc<husk_store::Change>>,
    version: watch::Receiver<u64>,
}

impl Reader {
    /// Fetches the available changes and returns whether there may be more.
    fn fetch(&mut self) -> Result<bool, StorageError> {
        let scope = husk_store::Scope { resource: &self.scope.resource, namespace: self.scope.namespace.as_deref() };
        let found = self.store.changes(scope, self.fetched, CHUNK).map_err(|error| match error {
            WatchError::Expired { since, oldest } => StorageError::Expired { asked: since, oldest },
            WatchError::Ahead { since, current } => StorageError::Future { asked: since, current },
        })?;
        let advanced = found.version != self.fetched;
        self.fetched = found.version;
        self.waiting.extend(found.changes);
        Ok(advanced)
    }
}

#[async_trait]
impl Feed for Reader {
    async fn next(&mut self) -> Result<Arc<Change>, StorageError> {
        loop {
            if let Some(change) = self.waiting.pop_front() {
                self.delivered = change.version();
                return Ok(Arc::new(change_of(&self.scope, &change, &self.decoded)));
            }
            self.delivered = self.fetched;
            self.version.mark_unchanged();
            if !self.fetch()? && self.version.changed().await.is_err() {
                return Err(StorageError::Failed("the store is closed".into()));
            }
        }
    }

    fn revision(&self) -> u64 {
        self.delivered
    }
}

fn change_of(scope: &Scope, change: &husk_store::Change, decoded: &Decoded) -> Change {
    let object = decoded.get(&change.object);
    let before = change.previous.as_deref().map(|previous| decoded.get(previous));
    let key = &change.object.key;
    let key = Key::new(scope.resource.clone(), key.namespace(), key.name());
    let (after, removed) = match change.kind {
        ChangeKind::Added | ChangeKind::Modified => (Some(object), None),
        ChangeKind::Deleted => (None, Some(object)),
    };
    Change { revision: change.version(), key, before, after, removed }
}

fn key_of(key: &Key) -> ObjectKey {
    ObjectKey::new(&key.resource, &key.namespace, &key.name)
}
