//! History of recent changes, for watches.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::error::WatchError;
use crate::object::{Change, ChangeKind};

/// Recent changes, limited in number and size, except that the newest is always kept. The history is in memory only, so
/// a watch from before a restart is expired.
#[derive(Debug)]
pub(crate) struct History {
    changes: VecDeque<Arc<Change>>,
    /// Every change after this version is retained.
    floor: u64,
    /// Approximate memory used by `changes`, in bytes.
    weight: usize,
    max_changes: usize,
    pub(crate) max_bytes: usize,
}

impl History {
    pub(crate) fn new(floor: u64, max_changes: usize, max_bytes: usize) -> Self {
        Self { changes: VecDeque::new(), floor, weight: 0, max_changes, max_bytes }
    }

    pub(crate) fn push(&mut self, change: Arc<Change>) {
        self.weight += weight(&change);
        self.changes.push_back(change);
        self.truncate(self.max_bytes);
    }

    /// Drops all but the latest changes, which take an eighth of the limit.
    pub(crate) fn shorten(&mut self) {
        self.truncate(self.max_bytes / 8);
        self.changes.shrink_to_fit();
    }

    fn truncate(&mut self, max_bytes: usize) {
        // Keep the newest change regardless of its size. Otherwise one large object would end every watch.
        while self.changes.len() > 1 && (self.changes.len() > self.max_changes || self.weight > max_bytes) {
            let Some(oldest) = self.changes.pop_front() else { break };
            self.weight -= weight(&oldest);
            self.floor = oldest.version();
        }
    }

    /// Returns the changes after version `since`, oldest first.
    pub(crate) fn since(&self, since: u64) -> Result<impl Iterator<Item = &Arc<Change>>, WatchError> {
        if since < self.floor {
            return Err(WatchError::Expired { since, oldest: self.floor });
        }
        let first = self.changes.partition_point(|change| change.version() <= since);
        Ok(self.changes.range(first..))
    }
}

/// Returns the memory size of a change.
///
/// One of its two versions is also the neighbour's in the object's history, or is in the store, so only the larger counts.
/// A body that both share is counted by the change that adds or removes it.
fn weight(change: &Change) -> usize {
    let Some(previous) = &change.previous else { return change.object.weight() };
    let shares_body = change.kind == ChangeKind::Modified && Arc::ptr_eq(&previous.body, &change.object.body);
    change.object.weight().max(previous.weight()) - if shares_body { previous.body_len() } else { 0 }
}
