//! Parses stored objects, and keeps the latest results for a moment.
//!
//! Every watch receives both versions of each change. Sharing them saves most of the parsing, but a parsed object
//! takes several times the memory of its text, so the cache is small and is emptied when it is no longer used.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use husk_apiserver::{Shared, set_revision};
use husk_store::Object;
use serde_json::Value;

use super::unreadable::{self, ReadBack};
use super::{condition_times, volatile};

/// Maximum total size of the cached objects' JSON, in bytes.
const MAX_BYTES: usize = 384 << 10;
/// Time after which the cache is emptied.
const LIFETIME: Duration = Duration::from_secs(1);

/// Recently parsed objects. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Decoded(Arc<Mutex<Cache>>);

#[derive(Default)]
struct Cache {
    /// The objects and the sizes of their JSON by version, which identifies one state of one object.
    objects: BTreeMap<u64, (Shared, usize)>,
    bytes: usize,
}

/// The parts of an object that is being written.
pub(super) struct Parsed {
    pub(super) body: ReadBack,
    pub(super) status: Option<ReadBack>,
}

impl Parsed {
    /// Returns whether these parts are what parsing the stored object would give.
    fn matches(&self, object: &Object) -> bool {
        let status = self.status.as_ref().map(|status| &status.text[..]);
        *object.body == *self.body.text
            && object.status.as_deref() == status
            && unreadable::is_well_formed(&self.body.value)
    }
}

impl Decoded {
    /// Returns an object as clients see it, and keeps it for other callers.
    pub(super) fn get(&self, object: &Object) -> Shared {
        self.get_written(object, None)
    }

    /// Like [`get`](Self::get), for an object that the caller may have parsed while it wrote it.
    pub(super) fn get_written(&self, object: &Object, parsed: Option<Parsed>) -> Shared {
        if let Some((value, _)) = self.cache().objects.get(&object.version) {
            return value.clone();
        }

        let value = match parsed.filter(|parsed| parsed.matches(object)) {
            Some(Parsed { body, status }) => assemble(object, body.value, status.map(|status| status.value)),
            None => decode(object),
        };
        let size = object.body.len() + object.status.as_ref().map_or(0, |part| part.len());
        if size > MAX_BYTES / 4 {
            return value;
        }
        // Declared before the guard, so that these objects are freed after the lock is released.
        let mut evicted = Vec::new();
        let mut cache = self.cache();
        if cache.objects.is_empty() {
            let this = self.clone();
            husk_engine::task::spawn(async move {
                tokio::time::sleep(LIFETIME).await;
                let _expired = std::mem::take(&mut *this.cache());
            });
        }
        while cache.bytes + size > MAX_BYTES
            && let Some((_, (oldest, size))) = cache.objects.pop_first()
        {
            cache.bytes -= size;
            evicted.push(oldest);
        }
        if cache.objects.insert(object.version, (value.clone(), size)).is_none() {
            cache.bytes += size;
        }
        value
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns an object as clients see it, with its resource version and status. A damaged one becomes a placeholder.
pub(crate) fn decode(object: &Object) -> Shared {
    // This process has written the status, and has checked that it can be parsed.
    let status = object.status.as_ref().and_then(|part| serde_json::from_slice(part).ok());
    assemble(object, unreadable::body_or_placeholder(object), status)
}

fn assemble(object: &Object, mut value: Value, status: Option<Value>) -> Shared {
    if let Some(part) = status {
        volatile::merge(object.key.resource(), &mut value, part);
    }
    condition_times::decode(object.key.resource(), &mut value);
    set_revision(&mut value, object.version);
    Arc::new(value)
}
