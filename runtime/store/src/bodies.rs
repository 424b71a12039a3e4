//! The locations of the bodies that stay on disk.
//!
//! In memory, such a body is replaced by a *stub* (see [`Object::summary`]). All clones of an object share the stub's
//! allocation, so its address identifies the body, and its reference count shows whether the body is still needed.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use crate::cipher::DeviceKey;
use crate::error::ReadError;
use crate::object::Object;
use crate::rows::MAX_CACHED;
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

/// A copy in memory of a stub's row, and the key that encrypts it.
#[derive(Debug)]
struct Resident {
    stub: Arc<[u8]>,
    row: Vec<u8>,
    key: Option<DeviceKey>,
}

/// Maps stubs to their locations. The locks are never held during I/O.
#[derive(Debug, Default)]
pub(crate) struct Bodies {
    entries: Mutex<HashMap<usize, Entry>>,
    resident: Mutex<Vec<Resident>>,
}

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
        if let Some(copy) = self.resident().iter().find(|copy| Arc::ptr_eq(&copy.stub, &object.body)) {
            return Ok((copy.row.clone(), copy.key.clone()));
        }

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

    /// Returns whether all bodies are whole.
    pub(crate) fn is_empty(&self) -> bool {
        self.entries().is_empty()
    }

    /// Keeps in memory the rows of the smallest `stubs`, up to [`MAX_CACHED`], and of no others.
    pub(crate) fn set_resident(&self, mut stubs: Vec<Arc<Object>>) -> Result<(), ReadError> {
        let mut chosen = Vec::new();
        let mut budget = MAX_CACHED;
        while let Some(smallest) = stubs.iter().min_by_key(|stub| stub.body_len()).cloned()
            && smallest.body_len() <= budget
        {
            budget -= smallest.body_len();
            stubs.retain(|stub| stub.key != smallest.key);
            chosen.push(smallest);
        }

        self.resident().retain(|copy| chosen.iter().any(|object| Arc::ptr_eq(&copy.stub, &object.body)));
        chosen.retain(|object| !self.resident().iter().any(|copy| Arc::ptr_eq(&copy.stub, &object.body)));

        let mut result = Ok(());
        for object in chosen {
            match self.read_row(&object) {
                Ok((row, key)) => self.resident().push(Resident { stub: object.body.clone(), row, key }),
                Err(error) => result = Err(error),
            }
        }
        result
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
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn resident(&self) -> MutexGuard<'_, Vec<Resident>> {
        self.resident.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
