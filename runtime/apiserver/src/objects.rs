//! The object store shared by the request handlers and the agent.

mod converting;
mod event_correlator;
mod event_expiry;
pub(crate) mod event_record;
pub(crate) mod extended_resources;
mod lease;
pub(crate) mod node_object;
pub(crate) mod reservations;

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex};

use husk_api::object::canonical_status;
use husk_util::task::BoxFuture;
use serde_json::Value;

use crate::metadata::{can_remove, now};
use crate::objects::converting::View;
use crate::objects::event_correlator::Correlator;
use crate::objects::reservations::Reservations;
use crate::resources::versions::{CONVERSIONS, Conversion};
use crate::resources::{EVENTS, EVENTS_AS_V1};
use crate::storage::changes::Watch;
use crate::storage::{
    Expected, Key, Object, Page, Scope, Shared, Snapshot, Storage, StorageError, not_readable, parsed,
};

/// Maximum number of attempts for a write that conflicts with concurrent writes.
const ATTEMPTS: usize = 16;

/// A resource name and its storage.
type NamedStorage = (Arc<str>, Arc<dyn Storage>);

/// The store of all API objects. Clones share the same state.
#[derive(Clone)]
pub struct Objects {
    storage: Arc<dyn Storage>,
    /// Resources that have their own storage.
    others: Arc<Vec<NamedStorage>>,
    /// Number of events created.
    pub(crate) events: Arc<AtomicUsize>,
    /// The result of the last search for old events.
    old_events: Arc<tokio::sync::Mutex<event_expiry::OldEvents>>,
    /// Aggregation and rate-limiting state for events.
    pub(crate) correlator: Arc<Mutex<Correlator>>,
    /// Lock that serializes the allocation of cluster IPs and node ports, with those that were in use at the last one.
    pub(crate) service_allocation: Arc<tokio::sync::Mutex<Option<Reservations>>>,
    /// Lock that serializes the writes that a quota limits. It is taken after `service_allocation`.
    pub(crate) quota_accounting: Arc<tokio::sync::Mutex<()>>,
}

fn view(conversion: &'static Conversion, storage: &Arc<dyn Storage>) -> NamedStorage {
    (conversion.served.storage_name(), Arc::new(View { conversion, inner: storage.clone() }))
}

impl Objects {
    /// Creates an object store on top of a storage.
    pub fn new(storage: Arc<dyn Storage>) -> Self {
        Self {
            others: Arc::new(CONVERSIONS.iter().map(|conversion| view(conversion, &storage)).collect()),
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
        let others = Arc::make_mut(&mut self.others);
        if resource == EVENTS.plural {
            others.retain(|(name, _)| *name != EVENTS_AS_V1.served.storage_name());
            others.push(view(&EVENTS_AS_V1, &storage));
        }
        others.push((resource.into(), storage));
        self
    }

    /// Returns the storage of a resource.
    pub fn storage(&self, resource: &str) -> &dyn Storage {
        let other = self.others.iter().find(|(name, _)| **name == *resource);
        other.map_or(&*self.storage, |(_, storage)| &**storage)
    }

    /// Returns an object, if it exists.
    pub async fn get(&self, key: &Key) -> Result<Option<Shared>, StorageError> {
        Ok(self.read(key).await?.map(parsed))
    }

    /// Lists all objects in a scope.
    pub async fn list(&self, scope: &Scope) -> Result<Page, StorageError> {
        let snapshot = self.snapshot(scope).await?;
        Ok(Page { revision: snapshot.revision, items: snapshot.map(|it| it.map(parsed)).collect::<Result<_, _>>()? })
    }

    /// Like [`get`](Self::get), without parsing the object.
    pub async fn read(&self, key: &Key) -> Result<Option<Object>, StorageError> {
        self.storage(&key.resource).read(key).await
    }

    /// Lists a scope. Each object is loaded when it is reached.
    pub async fn snapshot(&self, scope: &Scope) -> Result<Snapshot, StorageError> {
        self.storage(&scope.resource).snapshot(scope, None).await
    }

    /// Loads all objects in a scope, without parsing them.
    pub async fn read_all(&self, scope: &Scope) -> Result<Vec<Object>, StorageError> {
        self.snapshot(scope).await?.into_vec()
    }

    /// Watches a scope for changes after the revision `since`.
    pub fn watch(&self, scope: Scope, since: u64) -> Result<Watch, StorageError> {
        self.storage(&scope.resource).watch(scope, since)
    }

    /// Watches a scope for changes from now on.
    pub fn watch_from_now(&self, scope: Scope) -> Result<Watch, StorageError> {
        let storage = self.storage(&scope.resource);
        storage.watch(scope, storage.revision())
    }

    /// Creates an object. Fails with a conflict if it already exists.
    pub async fn create(&self, key: &Key, object: Value) -> Result<Shared, StorageError> {
        self.insert(key, object).await.map(parsed)
    }

    /// Like [`create`](Self::create), without parsing the result.
    pub fn insert<'a>(&'a self, key: &'a Key, object: Value) -> BoxFuture<'a, Result<Object, StorageError>> {
        Box::pin(async move {
            if matches!(&*key.resource, "events" | "events.events.k8s.io") {
                self.collect_old_events().await?;
            }
            self.storage(&key.resource).write(key, Expected::Absent, object).await
        })
    }

    /// Modifies an object, retrying on conflicts. Returns the resulting object, or `None` if it does not exist.
    ///
    /// `change` returns whether the object needs to be written. It may be called again with a newer version.
    pub async fn update(
        &self,
        key: &Key,
        change: impl FnMut(&mut Value) -> bool,
    ) -> Result<Option<Shared>, StorageError> {
        Ok(self.modify_with(key, change).await?.map(parsed))
    }

    /// Like [`update`](Self::update), without parsing the result. All callers share its code.
    pub fn modify<'a>(
        &'a self,
        key: &'a Key,
        change: &'a mut (dyn FnMut(&mut Value) -> bool + Send),
    ) -> BoxFuture<'a, Result<Option<Object>, StorageError>> {
        Box::pin(self.modify_with(key, change))
    }

    async fn modify_with<F>(&self, key: &Key, mut change: F) -> Result<Option<Object>, StorageError>
    where
        F: FnMut(&mut Value) -> bool,
    {
        let storage = self.storage(&key.resource);
        for _ in 0..ATTEMPTS {
            let Some(current) = storage.read(key).await? else { return Ok(None) };
            let mut object = current.to_value();
            if !change(&mut object) {
                return Ok(Some(current));
            }

            match storage.write(key, Expected::Revision(current.revision()), object).await {
                Err(StorageError::Conflict) => tokio::task::yield_now().await,
                other => return other.map(Some),
            }
        }
        Err(too_many_conflicts(key))
    }

    /// Replaces an object's status, retrying on conflicts. Returns the resulting object, or `None` if it does not exist.
    ///
    /// `change` returns the JSON of the new status, or `None` to keep it. It may be called again with a newer version.
    pub async fn update_status(
        &self,
        key: &Key,
        change: &mut (dyn FnMut(&Object) -> Option<Vec<u8>> + Send),
    ) -> Result<Option<Object>, StorageError> {
        let storage = self.storage(&key.resource);
        for _ in 0..ATTEMPTS {
            let Some(current) = storage.read(key).await? else { return Ok(None) };
            let status = change(&current).map(canonical_status).transpose().map_err(not_readable)?;
            let Some(status) = status.filter(|status| status != current.status_bytes()) else {
                return Ok(Some(current));
            };

            match storage.write_status(key, &current, status).await {
                Err(StorageError::Conflict) => tokio::task::yield_now().await,
                other => return other.map(Some),
            }
        }
        Err(too_many_conflicts(key))
    }

    /// Removes an object if it still has the given UID.
    pub async fn remove(&self, key: &Key, uid: &str) -> Result<(), StorageError> {
        let storage = self.storage(&key.resource);
        for _ in 0..ATTEMPTS {
            let Some(current) = storage.read_summary(key).await?.filter(|object| object.uid() == uid) else {
                return Ok(());
            };
            match storage.erase(key, current.revision()).await {
                Err(StorageError::Conflict) => tokio::task::yield_now().await,
                other => return other.map(|_| ()),
            }
        }
        Err(too_many_conflicts(key))
    }

    /// Completes the deletion of a pod that the node has terminated. The object is removed immediately or, if it has
    /// finalizers, with the last of them.
    pub async fn end(&self, key: &Key, uid: &str) -> Result<(), StorageError> {
        let mut mark_ended = |object: &mut Value| {
            let metadata = &mut object["metadata"];
            if metadata["uid"] != uid || metadata["deletionGracePeriodSeconds"] == 0 {
                return false;
            }
            if metadata["deletionTimestamp"].is_null() {
                metadata["deletionTimestamp"] = now().to_string().into();
            }
            metadata["deletionGracePeriodSeconds"] = 0.into();
            true
        };

        match self.modify(key, &mut mark_ended).await? {
            Some(object) if can_remove(&object) => self.remove(key, uid).await,
            _ => Ok(()),
        }
    }
}

fn too_many_conflicts(key: &Key) -> StorageError {
    StorageError::Failed(format!("too many conflicting updates of {}", key.name))
}

impl std::fmt::Debug for Objects {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Objects").finish_non_exhaustive()
    }
}
