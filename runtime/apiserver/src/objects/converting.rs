//! Serves the stored objects of one resource as those of another group or version.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;

use crate::resources::versions::Conversion;
use crate::storage::changes::{Change, Feed, Watch};
use crate::storage::{Expected, Key, Page, Scope, Shared, Snapshot, Storage, StorageError};

/// A converting view of a storage, or of a watch on it.
pub(crate) struct View<T> {
    pub(crate) conversion: &'static Conversion,
    pub(crate) inner: T,
}

impl<T> View<T> {
    fn stored_key(&self, key: &Key) -> Key {
        self.conversion.stored.key(&key.namespace, &key.name)
    }
}

#[async_trait]
impl Storage for View<Arc<dyn Storage>> {
    fn revision(&self) -> u64 {
        self.inner.revision()
    }

    async fn get(&self, key: &Key) -> Result<Option<Shared>, StorageError> {
        Ok(self.inner.get(&self.stored_key(key)).await?.map(self.conversion.to_served))
    }

    async fn list(&self, scope: &Scope, after: Option<&Key>) -> Result<Page, StorageError> {
        self.snapshot(scope, after).await?.into_scan().into_page()
    }

    async fn snapshot(&self, scope: &Scope, after: Option<&Key>) -> Result<Snapshot, StorageError> {
        let scope = self.conversion.stored.scope(scope.namespace.as_deref());
        let stored = self.inner.snapshot(&scope, after.map(|key| self.stored_key(key)).as_ref()).await?;
        Ok(stored.converted(self.conversion.to_served))
    }

    async fn put(&self, key: &Key, expected: Expected, object: Value) -> Result<Shared, StorageError> {
        let key = self.stored_key(key);
        // If the object changes after this read, it no longer meets `expected`.
        let stored = self.inner.get(&key).await?.unwrap_or_default();
        let object = (self.conversion.to_stored)(object, &stored);
        self.inner.put(&key, expected, object).await.map(self.conversion.to_served)
    }

    async fn delete(&self, key: &Key, revision: u64) -> Result<Shared, StorageError> {
        self.inner.delete(&self.stored_key(key), revision).await.map(self.conversion.to_served)
    }

    fn watch(&self, scope: Scope, since: u64) -> Result<Watch, StorageError> {
        let inner = self.inner.watch(self.conversion.stored.scope(scope.namespace.as_deref()), since)?;
        Ok(Box::new(View { conversion: self.conversion, inner }))
    }
}

#[async_trait]
impl Feed for View<Watch> {
    async fn next(&mut self) -> Result<Arc<Change>, StorageError> {
        let change = self.inner.next().await?;
        let [before, after, removed] = [&change.before, &change.after, &change.removed]
            .map(|object| object.clone().map(self.conversion.to_served));
        let key = self.conversion.served.key(&change.key.namespace, &change.key.name);
        Ok(Arc::new(Change { revision: change.revision, key, before, after, removed }))
    }

    fn revision(&self) -> u64 {
        self.inner.revision()
    }
}
