//! The changes that a watch delivers.

use async_trait::async_trait;

use crate::storage::{Key, Object, Shared, StorageError, load_blocking, parsed};

/// One write, with the trees of its objects.
#[derive(Clone, Debug)]
pub struct Change {
    /// The object's key.
    pub key: Key,
    /// The object before the write, or `None` if it was created.
    pub before: Option<Shared>,
    /// The object after the write, or `None` if it was deleted.
    pub after: Option<Shared>,
}

/// One write, with objects that are not parsed. They may be [summaries](Object::is_summary).
#[derive(Clone, Debug)]
pub struct Update {
    /// Revision of the write.
    pub revision: u64,
    /// The object's key.
    pub key: Key,
    /// The object before the write, or `None` if it was created.
    pub before: Option<Object>,
    /// The object after the write, or `None` if it was deleted.
    pub after: Option<Object>,
}

impl Update {
    /// Returns whether the write changed at most the status of an existing object.
    pub fn is_status_only(&self) -> bool {
        matches!((&self.before, &self.after), (Some(before), Some(after)) if before.same_body(after))
    }

    /// Loads and parses the objects. The earlier one lacks its data if that can no longer be read.
    pub fn into_change(self) -> Result<Change, StorageError> {
        let Self { key, before, after, .. } = self;
        let before = before.map(|before| load_blocking(before.clone()).unwrap_or(before));
        let after = after.map(load_blocking).transpose()?;

        Ok(Change { key, before: before.map(parsed), after: after.map(parsed) })
    }
}

/// An ordered stream of the changes in a scope.
#[async_trait]
pub trait Feed: Send {
    /// Waits for the next change. Fails if the reader is too slow and has missed changes. This method is cancel-safe.
    async fn next_update(&mut self) -> Result<Update, StorageError>;

    /// Like [`next_update`](Self::next_update), without loading the objects.
    async fn next_key(&mut self) -> Result<Key, StorageError> {
        Ok(self.next_update().await?.key)
    }

    /// Returns the revision up to which all changes have been delivered.
    fn revision(&self) -> u64;
}

/// A watch on a storage.
pub type Watch = Box<dyn Feed>;
