//! Serves the stored objects of one resource as those of another group or version.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;

use crate::resources::versions::Conversion;
use crate::storage::changes::{Feed, Watch};
use crate::storage::{Expected, Key, Object, Scope, Snapshot, Storage, StorageError, Update, parsed};

/// A converting view of a storage, or of a watch on it.
pub(crate) struct View<T> {
    pub(crate) conversion: &'static Conversion,
    pub(crate) inner: T,
}

impl<T: 'static> View<T> {
    fn stored_key(&self, key: &Key) -> Key {
        self.conversion.stored.key(&key.namespace, &key.name)
    }

    fn to_served(&self) -> impl Fn(Object) -> Object + use<T> {
        let convert = self.conversion.to_served;
        move |object| Object::from_value(&convert(parsed(object)))
    }
}

#[async_trait]
impl Storage for View<Arc<dyn Storage>> {
    fn revision(&self) -> u64 {
        self.inner.revision()
    }

    async fn read(&self, key: &Key) -> Result<Option<Object>, StorageError> {
        Ok(self.inner.read(&self.stored_key(key)).await?.map(self.to_served()))
    }

    async fn snapshot(&self, scope: &Scope, after: Option<&Key>) -> Result<Snapshot, StorageError> {
        let scope = self.conversion.stored.scope(scope.namespace.as_deref());
        let stored = self.inner.snapshot(&scope, after.map(|key| self.stored_key(key)).as_ref()).await?;
        Ok(stored.converted(self.to_served()))
    }

    async fn write(&self, key: &Key, expected: Expected, object: Value) -> Result<Object, StorageError> {
        let key = self.stored_key(key);
        // If the object changes after this read, it no longer meets `expected`.
        let stored = self.inner.read(&key).await?.map(parsed).unwrap_or_default();
        let object = (self.conversion.to_stored)(object, &stored);
        self.inner.write(&key, expected, object).await.map(self.to_served())
    }

    async fn erase(&self, key: &Key, revision: u64) -> Result<Object, StorageError> {
        self.inner.erase(&self.stored_key(key), revision).await.map(self.to_served())
    }

    fn watch(&self, scope: Scope, since: u64) -> Result<Watch, StorageError> {
        let inner = self.inner.watch(self.conversion.stored.scope(scope.namespace.as_deref()), since)?;
        Ok(Box::new(View { conversion: self.conversion, inner }))
    }
}

#[async_trait]
impl Feed for View<Watch> {
    async fn next_update(&mut self) -> Result<Update, StorageError> {
        let Update { revision, key, before, after } = self.inner.next_update().await?;
        let key = self.conversion.served.key(&key.namespace, &key.name);
        Ok(Update { revision, key, before: before.map(self.to_served()), after: after.map(self.to_served()) })
    }

    fn revision(&self) -> u64 {
        self.inner.revision()
    }
}
