//! Storage of API objects in the agent's store.

use std::collections::VecDeque;
use std::sync::Arc;

use async_trait::async_trait;
use husk_api::object::{canonical_status, encode_readable};
use husk_api::view;
use husk_apiserver::{
    Expected, Feed, Key, Object, Scope, Snapshot, Storage, StorageError, Update, Watch, load, not_readable,
    parsed_with_status,
};
use husk_node::host::clock::Clock;
use husk_store::{Batch, ChangeKind, CommitError, Expect, ObjectKey, Store, WatchError};
use husk_util::{progress, run_blocking};
use serde_json::Value;
use tokio::sync::watch;

use super::commit_queue::CommitQueue;
use super::decoded::Decoded;
use super::wear::{Wear, is_deferrable};
use super::{changed_secrets, condition_times, volatile};
use crate::health::Health;
use crate::pod_object::is_mirror_pod;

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
            decoded: Decoded::new(store.clone()),
            store,
            version,
            health,
        }
    }

    /// Commits a batch, and returns the object that its last write produced. `known` may have the same body.
    async fn commit(&self, batch: Batch, known: Option<&Object>) -> Result<Object, StorageError> {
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
        Ok(self.decoded.share(committed.objects.last().ok_or(StorageError::Conflict)?, known))
    }

    /// Returns the batch that stores an object.
    fn batch(&self, key: &Key, expected: Expected, mut object: Value) -> Result<Batch, StorageError> {
        condition_times::encode(&key.resource, &mut object);
        let status = volatile::split_off(&key.resource, &mut object);
        if let Some(metadata) = object["metadata"].as_object_mut() {
            metadata.remove("resourceVersion");
        }
        let body = encode_readable(&object).map_err(not_readable)?;
        let status = status.as_ref().map(encode_readable).transpose().map_err(not_readable)?;

        let metadata = view::meta(&object);
        let uid = metadata.uid();
        let stored_key = key_of(key);
        let (expect, before) = match expected {
            Expected::Absent => (Expect::Absent, None),
            Expected::Revision(revision) => (Expect::Version(revision), self.store.object(&stored_key)),
        };
        let batch = match status {
            // A change of only the status needs no disk write.
            Some(status) if before.as_ref().is_some_and(|before| *before.uid == *uid && before.has_body(&body)) => {
                Batch::new().status(stored_key, status, expect)
            }
            Some(status) => Batch::new().put_with_status(stored_key, uid, body, status, expect),
            None => Batch::new().put(stored_key, uid, body, expect),
        };

        let batch = if is_deferrable(&key.resource, Some(&object)) { batch.deferred() } else { batch };
        // Marking an object for deletion and removing its finalizers have to work on a full disk.
        let is_deletion = metadata.is_terminating() || husk_api::storage::is_claim_deleted(&object);
        Ok(if is_deletion { batch.essential() } else { batch })
    }

    /// Returns whether the object is a Secret that has a value which its replacement `new` lacks.
    async fn loses_secret_value(&self, key: &Key, new: &Value) -> bool {
        if &*key.resource != "secrets" {
            return false;
        }

        match self.read(key).await {
            Ok(old) => old.is_some_and(|old| changed_secrets::loses_value(&old.without_managed_fields(), new)),
            Err(_) => true,
        }
    }

    /// Returns an object or its summary.
    fn find(&self, key: &Key) -> Option<Object> {
        self.store.object(&key_of(key)).map(|object| self.decoded.get(&object))
    }

    /// Creates an object that every start creates again. If the disk refuses it, it stays in memory, so that a failing
    /// node and its static pods remain visible.
    async fn create_derived(&self, batch: Batch, key: &Key) -> Result<Object, StorageError> {
        let error = match self.commit(batch.clone(), None).await {
            // On a full disk, further mirror pods would use up the space that is reserved for deletions.
            Err(error @ StorageError::Failed(_)) if &*key.resource == "nodes" || !self.health.store.is_full() => error,
            result => return result,
        };

        let store = self.store.clone();
        match run_blocking(move || store.apply_unwritten(batch)).await {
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

    async fn read(&self, key: &Key) -> Result<Option<Object>, StorageError> {
        while let Some(object) = self.find(key) {
            let revision = object.revision();
            let loaded = load(object).await;
            // The read is repeated only if the object has changed meanwhile.
            if loaded.is_ok() || self.find(key).is_some_and(|object| object.revision() == revision) {
                return loaded.map(Some);
            }
        }
        Ok(None)
    }

    async fn read_summary(&self, key: &Key) -> Result<Option<Object>, StorageError> {
        Ok(self.find(key))
    }

    async fn snapshot(&self, scope: &Scope, after: Option<&Key>) -> Result<Snapshot, StorageError> {
        let mut list =
            self.store.list(husk_store::Scope { resource: &scope.resource, namespace: scope.namespace.as_deref() });
        if let Some(after) = after.map(key_of) {
            list.objects.drain(..list.objects.partition_point(|object| object.key <= after));
        }

        let decoded = self.decoded.clone();
        let objects = list.objects;
        Ok(Snapshot::new(list.version, objects.len(), Arc::new(move |index: usize| Ok(decoded.get(&objects[index])))))
    }

    async fn write(&self, key: &Key, expected: Expected, object: Value) -> Result<Object, StorageError> {
        let is_derived = &*key.resource == "nodes" || (&*key.resource == "pods" && is_mirror_pod(&object));
        let loses_secret_value = self.loses_secret_value(key, &object).await;
        let mut batch = self.batch(key, expected, object)?;
        if loses_secret_value {
            batch = changed_secrets::record(&self.store, batch, &key.namespace, &key.name);
        }
        if is_derived && expected == Expected::Absent {
            return self.create_derived(batch, key).await;
        }
        self.commit(batch, None).await
    }

    async fn write_status(&self, key: &Key, current: &Object, status: Vec<u8>) -> Result<Object, StorageError> {
        let revision = current.revision();
        // An earlier release may have stored a status in the body.
        if !volatile::has_separate_status(&key.resource) || current.with_status(None).status().is_set() {
            return self.write(key, Expected::Revision(revision), parsed_with_status(current, &status)?).await;
        }

        let status = canonical_status(status).map_err(not_readable)?;
        self.commit(Batch::new().status(key_of(key), status, Expect::Version(revision)), Some(current)).await
    }

    async fn erase(&self, key: &Key, revision: u64) -> Result<Object, StorageError> {
        let mut batch = Batch::new().delete(key_of(key), Expect::Version(revision)).essential();
        if &*key.resource == "secrets" {
            batch = changed_secrets::record(&self.store, batch, &key.namespace, &key.name);
        }
        let last = self.commit(if is_deferrable(&key.resource, None) { batch.deferred() } else { batch }, None).await?;
        Ok(load(last.clone()).await.unwrap_or(last))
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

    /// Waits for the next change. This method is cancel-safe.
    async fn next_stored(&mut self) -> Result<(Key, Arc<husk_store::Change>), StorageError> {
        loop {
            if let Some(change) = self.waiting.pop_front() {
                self.delivered = change.version();
                let key = &change.object.key;
                let key = Key::new(self.scope.resource.clone(), key.namespace(), key.name());
                return Ok((key, change));
            }
            self.delivered = self.fetched;
            self.version.mark_unchanged();
            if !self.fetch()? && self.version.changed().await.is_err() {
                return Err(StorageError::Failed("the store is closed".into()));
            }
        }
    }
}

#[async_trait]
impl Feed for Reader {
    async fn next_update(&mut self) -> Result<Update, StorageError> {
        let (key, change) = self.next_stored().await?;
        let before = change.previous.as_ref().map(|previous| self.decoded.share(previous, None));
        let after = (change.kind != ChangeKind::Deleted).then(|| self.decoded.share(&change.object, before.as_ref()));
        Ok(Update { revision: change.version(), key, before, after })
    }

    async fn next_key(&mut self) -> Result<Key, StorageError> {
        Ok(self.next_stored().await?.0)
    }

    fn revision(&self) -> u64 {
        self.delivered
    }
}

fn key_of(key: &Key) -> ObjectKey {
    ObjectKey::new(&key.resource, &key.namespace, &key.name)
}

#[cfg(test)]
mod tests;
