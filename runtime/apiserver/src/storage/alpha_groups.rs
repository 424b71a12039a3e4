//! Serves the stored PodGroups in their alpha version, which differs only in `apiVersion`.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;

use super::changes::{Change, Feed, Watch};
use super::{Expected, Key, Page, Scope, Shared, Storage, StorageError};
use crate::resource::Resource;
use crate::resources::autoscalers::v1;
use crate::resources::{ALPHA_POD_GROUPS, POD_GROUPS};

/// The resource name in the keys and scopes of the alpha version. Nothing is stored under it.
pub(crate) const ALPHA_GROUPS: &str = "podgroups.v1alpha3.scheduling.k8s.io";

/// Returns the resource name in the keys and scopes of a resource.
pub(crate) fn storage_name(resource: &Resource) -> Arc<str> {
    if std::ptr::eq(resource, &ALPHA_POD_GROUPS) {
        ALPHA_GROUPS.into()
    } else if std::ptr::eq(resource, &v1::AUTOSCALERS_V1) {
        v1::STORAGE_NAME.into()
    } else {
        resource.qualified().into()
    }
}

/// A view of the storage that holds the PodGroups.
pub(crate) struct AlphaGroups(pub(crate) Arc<dyn Storage>);

fn stored_key(key: &Key) -> Key {
    POD_GROUPS.key(&key.namespace, &key.name)
}

fn as_alpha(group: Shared) -> Shared {
    let mut group = Arc::unwrap_or_clone(group);
    group["apiVersion"] = ALPHA_POD_GROUPS.api_version().into();
    Arc::new(group)
}

#[async_trait]
impl Storage for AlphaGroups {
    fn revision(&self) -> u64 {
        self.0.revision()
    }

    async fn get(&self, key: &Key) -> Result<Option<Shared>, StorageError> {
        Ok(self.0.get(&stored_key(key)).await?.map(as_alpha))
    }

    async fn list(&self, scope: &Scope, after: Option<&Key>) -> Result<Page, StorageError> {
        let page = self.0.list(&POD_GROUPS.scope(scope.namespace.as_deref()), after.map(stored_key).as_ref()).await?;
        Ok(Page { revision: page.revision, items: page.items.into_iter().map(as_alpha).collect() })
    }

    async fn put(&self, key: &Key, expected: Expected, mut object: Value) -> Result<Shared, StorageError> {
        object["apiVersion"] = POD_GROUPS.api_version().into();
        self.0.put(&stored_key(key), expected, object).await.map(as_alpha)
    }

    async fn delete(&self, key: &Key, revision: u64) -> Result<Shared, StorageError> {
        self.0.delete(&stored_key(key), revision).await.map(as_alpha)
    }

    fn watch(&self, scope: Scope, since: u64) -> Result<Watch, StorageError> {
        Ok(Box::new(AlphaFeed(self.0.watch(POD_GROUPS.scope(scope.namespace.as_deref()), since)?)))
    }
}

struct AlphaFeed(Watch);

#[async_trait]
impl Feed for AlphaFeed {
    async fn next(&mut self) -> Result<Arc<Change>, StorageError> {
        let change = self.0.next().await?;
        let [before, after, removed] =
            [&change.before, &change.after, &change.removed].map(|group| group.clone().map(as_alpha));
        let key = ALPHA_POD_GROUPS.key(&change.key.namespace, &change.key.name);
        Ok(Arc::new(Change { revision: change.revision, key, before, after, removed }))
    }

    fn revision(&self) -> u64 {
        self.0.revision()
    }
}
