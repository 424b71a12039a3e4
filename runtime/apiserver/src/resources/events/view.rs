//! The storage of `events.events.k8s.io`: a converting view of the storage of the core events.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;

use super::v1::convert;
use super::{EVENTS, EVENTS_V1};
use crate::storage::changes::{Change, Feed, Watch};
use crate::storage::{Expected, Key, Page, Scope, Shared, Storage, StorageError};

/// Presents the core events of a storage as events of `events.k8s.io`.
pub(crate) struct EventsView(pub(crate) Arc<dyn Storage>);

impl EventsView {
    /// Qualified name of the resource that the view stores.
    pub(crate) const RESOURCE: &str = "events.events.k8s.io";
}

#[async_trait]
impl Storage for EventsView {
    fn revision(&self) -> u64 {
        self.0.revision()
    }

    async fn get(&self, key: &Key) -> Result<Option<Shared>, StorageError> {
        Ok(self.0.get(&core_key(key)).await?.as_ref().map(present))
    }

    async fn list(&self, scope: &Scope, after: Option<&Key>) -> Result<Page, StorageError> {
        let page = self.0.list(&EVENTS.scope(scope.namespace.as_deref()), after.map(core_key).as_ref()).await?;
        Ok(Page { revision: page.revision, items: page.items.iter().map(present).collect() })
    }

    async fn put(&self, key: &Key, expected: Expected, object: Value) -> Result<Shared, StorageError> {
        Ok(present(&self.0.put(&core_key(key), expected, convert(&object, &EVENTS)).await?))
    }

    async fn delete(&self, key: &Key, revision: u64) -> Result<Shared, StorageError> {
        Ok(present(&self.0.delete(&core_key(key), revision).await?))
    }

    fn watch(&self, scope: Scope, since: u64) -> Result<Watch, StorageError> {
        Ok(Box::new(ConvertingFeed(self.0.watch(EVENTS.scope(scope.namespace.as_deref()), since)?)))
    }
}

struct ConvertingFeed(Watch);

#[async_trait]
impl Feed for ConvertingFeed {
    async fn next(&mut self) -> Result<Arc<Change>, StorageError> {
        let change = self.0.next().await?;
        Ok(Arc::new(Change {
            revision: change.revision,
            key: EVENTS_V1.key(&change.key.namespace, &change.key.name),
            before: change.before.as_ref().map(present),
            after: change.after.as_ref().map(present),
            removed: change.removed.as_ref().map(present),
        }))
    }

    fn revision(&self) -> u64 {
        self.0.revision()
    }
}

fn core_key(key: &Key) -> Key {
    EVENTS.key(&key.namespace, &key.name)
}

fn present(core: &Shared) -> Shared {
    Shared::new(convert(core, &EVENTS_V1))
}
