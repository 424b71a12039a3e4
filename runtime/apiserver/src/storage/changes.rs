//! Change notifications, and a bounded ring buffer that any number of watchers read at their own pace.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use tokio::sync::watch;

use crate::storage::{Key, Object, Scope, Shared, StorageError, load_blocking, parsed};

/// One write.
#[derive(Clone, Debug)]
pub struct Change {
    /// Revision of the write.
    pub revision: u64,
    /// The object's key.
    pub key: Key,
    /// The object before the write, or `None` if it was created.
    pub before: Option<Shared>,
    /// The object after the write, or `None` if it was deleted.
    pub after: Option<Shared>,
    /// For a deletion, the last state of the object with the revision of the deletion.
    pub removed: Option<Shared>,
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
    pub fn into_change(self) -> Result<Arc<Change>, StorageError> {
        let Self { revision, key, before, after } = self;
        let before = before.map(|before| load_blocking(before.clone()).unwrap_or(before));
        let after = after.map(load_blocking).transpose()?;

        let removed = before.as_ref().filter(|_| after.is_none()).map(|last| parsed(last.with_revision(revision)));
        Ok(Arc::new(Change { revision, key, before: before.map(parsed), after: after.map(parsed), removed }))
    }

    fn from_change(change: &Change) -> Self {
        Self {
            revision: change.revision,
            key: change.key.clone(),
            before: change.before.as_deref().map(Object::from_value),
            after: change.after.as_deref().map(Object::from_value),
        }
    }
}

/// An ordered stream of the changes in a scope.
#[async_trait]
pub trait Feed: Send {
    /// Waits for the next change. Fails if the reader is too slow and has missed changes. This method is cancel-safe.
    async fn next(&mut self) -> Result<Arc<Change>, StorageError>;

    /// Returns the revision up to which all changes have been delivered.
    fn revision(&self) -> u64;

    /// Like [`next`](Self::next), without parsing the objects.
    #[doc(hidden)]
    async fn next_update(&mut self) -> Result<Update, StorageError> {
        Ok(Update::from_change(&*self.next().await?))
    }

    /// Like [`next`](Self::next), without loading the objects.
    #[doc(hidden)]
    async fn next_key(&mut self) -> Result<Key, StorageError> {
        Ok(self.next().await?.key.clone())
    }
}

/// A watch on a storage.
pub type Watch = Box<dyn Feed>;

/// The most recent changes of a storage. Clones share the same buffer.
#[derive(Clone, Debug)]
pub struct Changes(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    capacity: usize,
    ring: Mutex<Ring>,
    newest: watch::Sender<u64>,
}

#[derive(Debug)]
struct Ring {
    changes: VecDeque<Arc<Change>>,
    /// The revision just before the oldest retained change. It is the earliest at which a watch can start.
    floor: u64,
}

impl Changes {
    /// Creates a buffer that starts after `revision` and retains up to `capacity` changes.
    pub fn new(capacity: usize, revision: u64) -> Self {
        let ring = Mutex::new(Ring { changes: VecDeque::new(), floor: revision });
        Self(Arc::new(Inner { capacity: capacity.max(1), ring, newest: watch::Sender::new(revision) }))
    }

    /// Appends a change. Revisions must be increasing.
    pub fn push(&self, change: Change) {
        let revision = change.revision;
        let mut ring = self.ring();
        if ring.changes.len() == self.0.capacity {
            ring.floor = ring.changes.pop_front().map_or(ring.floor, |oldest| oldest.revision);
        }
        ring.changes.push_back(Arc::new(change));
        drop(ring);
        self.0.newest.send_replace(revision);
    }

    /// Returns the revision of the newest change.
    pub fn revision(&self) -> u64 {
        *self.0.newest.borrow()
    }

    /// Watches a scope for changes after the revision `since`.
    pub fn watch(&self, scope: Scope, since: u64) -> Result<Watch, StorageError> {
        let current = self.revision();
        if since > current {
            return Err(StorageError::Future { asked: since, current });
        }
        let oldest = self.ring().floor;
        if since < oldest {
            return Err(StorageError::Expired { asked: since, oldest });
        }
        Ok(Box::new(Reader { changes: self.clone(), scope, seen: since, newest: self.0.newest.subscribe() }))
    }

    fn ring(&self) -> MutexGuard<'_, Ring> {
        self.0.ring.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug)]
struct Reader {
    changes: Changes,
    scope: Scope,
    /// Revision of the last change examined.
    seen: u64,
    newest: watch::Receiver<u64>,
}

#[async_trait]
impl Feed for Reader {
    async fn next(&mut self) -> Result<Arc<Change>, StorageError> {
        loop {
            self.newest.mark_unchanged();
            if let Some(change) = self.try_next()? {
                return Ok(change);
            }
            // This cannot fail, because `self.changes` owns the sender.
            let _ = self.newest.changed().await;
        }
    }

    fn revision(&self) -> u64 {
        self.seen
    }
}

impl Reader {
    fn try_next(&mut self) -> Result<Option<Arc<Change>>, StorageError> {
        let ring = self.changes.ring();
        if self.seen < ring.floor {
            return Err(StorageError::Expired { asked: self.seen, oldest: ring.floor });
        }
        let start = ring.changes.partition_point(|change| change.revision <= self.seen);
        for change in ring.changes.range(start..) {
            self.seen = change.revision;
            if self.scope.has(&change.key) {
                return Ok(Some(change.clone()));
            }
        }
        Ok(None)
    }
}
