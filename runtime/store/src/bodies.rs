//! The locations of the bodies that stay on disk.
//!
//! In memory, such a body is replaced by a *stub* (see [`Object::summary`]). All clones of an object share the stub's
//! allocation, so its address identifies the body, and its reference count shows whether the body is still needed.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use crate::cipher::DeviceKey;
use crate::error::ReadError;
use crate::object::Object;
use crate::value::{ReadFailure, Value};

/// Maximum total size of the replaced bodies that move into memory when their pages are freed. It covers the history.
const MAX_RETAINED: usize = 4 << 20;

/// Returns the part of a large body that stays in memory, or `None` if all of it has to.
pub type Summarize = fn(&[u8]) -> Option<Vec<u8>>;

/// The row that holds a body.
#[derive(Clone, Debug)]
pub(crate) struct Location {
    pub(crate) value: Value,
    /// The key that encrypts the row.
    pub(crate) key: Option<DeviceKey>,
    /// Number of the journal's last frame when the location was recorded.
    pub(crate) head: u64,
}

type Entry = (Weak<[u8]>, Location);

/// Maps stubs to their locations. The lock is never held during I/O.
#[derive(Debug, Default)]
pub(crate) struct Bodies(Mutex<HashMap<usize, Entry>>);

impl Bodies {
    pub(crate) fn set(&self, stub: &Arc<[u8]>, location: Location) {
        self.entries().insert(stub.as_ptr().addr(), (Arc::downgrade(stub), location));
    }

    /// Returns an object with its whole body in place of a stub.
    pub(crate) fn load(&self, object: &Object) -> Result<Object, ReadError> {
        let (row, key) = self.read_row(object)?;
        let decoded = match key {
            Some(key) => key.decrypt_in_place(&object.key, row),
            None => Object::from_bytes(object.key.clone(), &row),
        };

        let decoded = decoded.ok_or_else(|| ReadError { key: object.key.clone(), cause: ReadFailure::Damaged })?;
        Ok(Object { body: decoded.body, ..object.clone() })
    }

    /// Returns the stored bytes of a stub's row, and the key that encrypts them.
    pub(crate) fn read_row(&self, object: &Object) -> Result<(Vec<u8>, Option<DeviceKey>), ReadError> {
        let failed = |cause| ReadError { key: object.key.clone(), cause };
        let locate = || {
            let location = self.entries().get(&object.body.as_ptr().addr()).map(|(_, location)| location.clone());
            location.ok_or_else(|| failed(ReadFailure::Expired))
        };

        loop {
            let location = locate()?;
            match location.value.read() {
                Ok(row) => return Ok((row, location.key)),
                Err(cause) if locate()?.head == location.head => return Err(failed(cause)),
                // A snapshot has moved the row during the read.
                Err(_) => {}
            }
        }
    }

    /// Moves into memory the bodies that the snapshot `head` lacks, before their pages are used again. Only the history
    /// and lists in progress still refer to them.
    pub(crate) fn retain_replaced(&self, head: u64) {
        self.sweep();
        let replaced: Vec<Entry> = self.entries().values().filter(|entry| entry.1.head != head).cloned().collect();

        let mut budget = MAX_RETAINED;
        for (stub, Location { value, key, .. }) in replaced {
            let Some(stub) = stub.upgrade() else { continue };
            if value.size() <= budget
                && let Ok(row) = value.read()
            {
                budget -= row.len();
                self.set(&stub, Location { value: Value::Inline(row), key, head });
            } else {
                self.entries().remove(&stub.as_ptr().addr());
            }
        }
    }

    /// Forgets the bodies whose stubs have been dropped.
    pub(crate) fn sweep(&self) {
        self.entries().retain(|_, (stub, _)| stub.strong_count() > 0);
    }

    fn entries(&self) -> MutexGuard<'_, HashMap<usize, Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
