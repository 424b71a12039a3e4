//! Serves the stored objects of one resource as those of another group or version.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;

use super::changes::{Change, Feed, Watch};
use super::{Expected, Key, Page, Scope, Shared, Storage, StorageError};
use crate::resource::Resource;
use crate::resources::autoscalers::v1::AUTOSCALERS_AS_V1;
use crate::resources::{ALPHA_POD_GROUPS, EVENTS_AS_V1, POD_GROUPS};

/// All resources that have no objects of their own.
pub(crate) static CONVERSIONS: [&Conversion; 3] = [&AUTOSCALERS_AS_V1, &EVENTS_AS_V1, &GROUPS_AS_ALPHA];

/// The alpha version of PodGroups differs only in `apiVersion`.
static GROUPS_AS_ALPHA: Conversion = Conversion {
    name: "podgroups.v1alpha3.scheduling.k8s.io",
    served: &ALPHA_POD_GROUPS,
    stored: &POD_GROUPS,
    to_served: |group| Arc::new(with_version(Arc::unwrap_or_clone(group), &ALPHA_POD_GROUPS)),
    to_stored: |group, _| with_version(group, &POD_GROUPS),
};

fn with_version(mut object: Value, resource: &Resource) -> Value {
    object["apiVersion"] = resource.api_version().into();
    object
}

/// The relation between a resource that is served and the one whose objects it shows.
pub(crate) struct Conversion {
    /// The name of `served` in keys and scopes. Nothing is stored under it.
    pub(crate) name: &'static str,
    pub(crate) served: &'static Resource,
    pub(crate) stored: &'static Resource,
    pub(crate) to_served: fn(Shared) -> Shared,
    /// Converts an object, given the stored one that it replaces, or null.
    pub(crate) to_stored: fn(Value, &Value) -> Value,
}

/// Returns the resource name in the keys and scopes of a resource.
pub(crate) fn storage_name(resource: &Resource) -> Arc<str> {
    let conversion = CONVERSIONS.iter().find(|conversion| std::ptr::eq(conversion.served, resource));
    conversion.map_or_else(|| resource.qualified().into(), |conversion| conversion.name.into())
}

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
        let scope = self.conversion.stored.scope(scope.namespace.as_deref());
        let page = self.inner.list(&scope, after.map(|key| self.stored_key(key)).as_ref()).await?;
        Ok(Page { revision: page.revision, items: page.items.into_iter().map(self.conversion.to_served).collect() })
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
