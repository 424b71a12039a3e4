//! The object store shared by the request handlers and the agent.

mod event_correlator;
mod event_expiry;
pub(crate) mod event_record;
pub(crate) mod extended_resources;
mod lease;
pub(crate) mod node_object;

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex};

use serde_json::Value;

use crate::metadata::{is_removable, now};
use crate::objects::event_correlator::Correlator;
use crate::resources::{EVENTS, EVENTS_AS_V1};
use crate::storage::changes::Watch;
use crate::storage::view::{CONVERSIONS, Conversion, View};
use crate::storage::{Expected, Key, Page, Scope, Shared, Storage, StorageError, revision_of};

/// Maximum number of attempts for a write that conflicts with concurrent writes.
const ATTEMPTS: usize = 16;

/// The store of all API objects. Clones share the same state.
#[derive(Clone)]
pub struct Objects {
    storage: Arc<dyn Storage>,
    /// Resources that have their own storage.
    others: Vec<(Arc<str>, Arc<dyn Storage>)>,
    /// Number of events created.
    pub(crate) events: Arc<AtomicUsize>,
    /// The events that are deleted next, the oldest last.
    old_events: Arc<tokio::sync::Mutex<Vec<event_expiry::Candidate>>>,
    /// Aggregation and rate-limiting state for events.
    pub(crate) correlator: Arc<Mutex<Correlator>>,
    /// Lock that serializes the allocation of cluster IPs and node ports.
    pub(crate) service_allocation: Arc<tokio::sync::Mutex<()>>,
    /// Lock that serializes the writes that a quota limits. It is taken after `service_allocation`.
    pub(crate) quota_accounting: Arc<tokio::sync::Mutex<()>>,
}

fn view(conversion: &'static Conversion, storage: &Arc<dyn Storage>) -> (Arc<str>, Arc<dyn Storage>) {
    (conversion.name.into(), Arc::new(View { conversion, inner: storage.clone() }))
}

impl Objects {
    /// Creates an object store on top of a storage.
    pub fn new(storage: Arc<dyn Storage>) -> Self {
        Self {
            others: CONVERSIONS.iter().map(|conversion| view(conversion, &storage)).collect(),
            storage,
            events: Arc::default(),
            old_events: Arc::default(),
            correlator: Arc::default(),
            service_allocation: Arc::default(),
            quota_accounting: Arc::default(),
        }
    }

    /// Uses a separate storage for one resource. Events, for example, need not survive a power cut and should not wear
    /// out the flash.
    #[must_use]
    pub fn with(mut self, resource: &str, storage: Arc<dyn Storage>) -> Self {
        if resource == EVENTS.plural {
            self.others.retain(|(name, _)| **name != *EVENTS_AS_V1.name);
            self.others.push(view(&EVENTS_AS_V1, &storage));
        }
        self.others.push((resource.into(), storage));
        self
    }

    /// Returns the storage of a resource.
    pub fn storage(&self, resource: &str) -> &dyn Storage {
        let other = self.others.iter().find(|(name, _)| **name == *resource);
        other.map_or(&*self.storage, |(_, storage)| &**storage)
    }

    /// Returns an object, if it exists.
    pub async fn get(&self, key: &Key) -> Result<Option<Shared>, StorageError> {
        self.storage(&key.resource).get(key).await
    }

    /// Lists all objects in a scope.
    pub async fn list(&self, scope: &Scope) -> Result<Page, StorageError> {
        self.storage(&scope.resource).list(scope, None).await
    }

    /// Watches a scope for changes after the revision `since`.
    pub fn watch(&self, scope: Scope, since: u64) -> Result<Watch, StorageError> {
        self.storage(&scope.resource).watch(scope, since)
    }

    /// Watches a scope for changes from now on.
    #[doc(hidden)]
    pub fn watch_from_now(&self, scope: Scope) -> Result<Watch, StorageError> {
        let storage = self.storage(&scope.resource);
        storage.watch(scope, storage.revision())
    }

    /// Creates an object. Fails with a conflict if it already exists.
    pub async fn create(&self, key: &Key, object: Value) -> Result<Shared, StorageError> {
        if [EVENTS.plural, EVENTS_AS_V1.name].contains(&&*key.resource) {
            self.collect_old_events().await?;
        }
        self.storage(&key.resource).put(key, Expected::Absent, object).await
    }

    /// Modifies an object, retrying on conflicts. Returns the resulting object, or `None` if it does not exist.
    ///
    /// `change` returns whether the object needs to be written. It may be called again with a newer version.
    pub async fn update(
        &self,
        key: &Key,
        mut change: impl FnMut(&mut Value) -> bool,
    ) -> Result<Option<Shared>, StorageError> {
        let storage = self.storage(&key.resource);
        for _ in 0..ATTEMPTS {
            let Some(current) = storage.get(key).await? else { return Ok(None) };
            let mut object = (*current).clone();
            if !change(&mut object) {
                return Ok(Some(current));
            }
            match storage.put(key, Expected::Revision(revision_of(&current)), object).await {
                Err(StorageError::Conflict) => tokio::task::yield_now().await,
                other => return other.map(Some),
            }
        }
        Err(StorageError::Failed(format!("too many conflicting updates of {}", key.name)))
    }

    /// Removes an object if it still has the given UID.
    pub async fn remove(&self, key: &Key, uid: &str) -> Result<(), StorageError> {
        let storage = self.storage(&key.resource);
        for _ in 0..ATTEMPTS {
            let Some(current) = storage.get(key).await?.filter(|object| object["metadata"]["uid"] == uid) else {
                return Ok(());
            };
            match storage.delete(key, revision_of(&current)).await {
                Err(StorageError::Conflict) => tokio::task::yield_now().await,
                other => return other.map(|_| ()),
            }
        }
        Err(StorageError::Failed(format!("too many conflicting updates of {}", key.name)))
    }
}

impl Objects {
    /// Completes the deletion of a pod that the node has terminated. The object is removed immediately or, if it has
    /// finalizers, with the last of them.
    pub async fn end(&self, key: &Key, uid: &str) -> Result<(), StorageError> {
        let ended = self.update(key, |object| {
            let metadata = &mut object["metadata"];
            if metadata["uid"] != uid || metadata["deletionGracePeriodSeconds"] == 0 {
                return false;
            }
            if metadata["deletionTimestamp"].is_null() {
                metadata["deletionTimestamp"] = now().to_string().into();
            }
            metadata["deletionGracePeriodSeconds"] = 0.into();
            true
        });
        match ended.await? {
            Some(object) if is_removable(&object) => self.remove(key, uid).await,
            _ => Ok(()),
        }
    }
}

impl std::fmt::Debug for Objects {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Objects").finish_non_exhaustive()
    }
}
