//! A listing that loads one object at a time.

use std::ops::Range;
use std::sync::Arc;

use super::{Object, StorageError, load_blocking};

type Load = dyn Fn(usize) -> Result<Object, StorageError> + Send + Sync;

/// The objects of a scope at one revision, in the order of their keys. Each is loaded when it is reached. A clone
/// continues from the same position.
#[derive(Clone)]
pub struct Snapshot {
    /// Revision of the storage at the time of the listing.
    pub revision: u64,
    remaining: Range<usize>,
    load: Arc<Load>,
    /// The function that each object passes through, which completes or keeps a summary.
    finish: fn(Object) -> Result<Object, StorageError>,
}

impl Snapshot {
    /// Creates a snapshot of `count` objects, which `load` returns by their index.
    pub fn new(revision: u64, count: usize, load: Arc<Load>) -> Self {
        Self { revision, remaining: 0..count, load, finish: load_blocking }
    }

    /// Returns a snapshot that may yield [summaries](Object::is_summary), and so never blocks on the disk.
    #[must_use]
    pub fn summaries(self) -> Self {
        Self { finish: Ok, ..self }
    }

    /// Loads all remaining objects.
    pub fn into_vec(self) -> Result<Vec<Object>, StorageError> {
        self.collect()
    }

    /// Returns a snapshot that converts each object when it is loaded.
    pub(crate) fn converted(self, convert: impl Fn(Object) -> Object + Send + Sync + 'static) -> Self {
        let Self { revision, remaining, load, finish } = self;
        let load = move |index| load(index).map(&convert);
        Self { revision, remaining, load: Arc::new(load), finish }
    }

    /// Drops the last `count` objects.
    pub(crate) fn drop_last(&mut self, count: usize) {
        self.remaining.end = self.remaining.end.saturating_sub(count);
    }
}

impl Iterator for Snapshot {
    type Item = Result<Object, StorageError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.remaining.next().map(|index| (self.load)(index).and_then(self.finish))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.remaining.size_hint()
    }
}

impl ExactSizeIterator for Snapshot {}
