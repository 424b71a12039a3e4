//! Presents stored objects as clients see them, and keeps the latest headers for a moment.
//!
//! Every watch receives both versions of each change. Sharing them saves checking and indexing the same bytes again.
//! The cache is emptied soon after its first entry, so that it keeps no replaced object alive on an idle node.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use husk_api::object::{LoadError, Object};
use husk_apiserver::{Shared, parsed};
use husk_store::{Object as Stored, ReadFailure, Store};

use super::{condition_times, unreadable, volatile};

/// Maximum total size of the cached objects' JSON, in bytes. The store holds most of it anyway.
const MAX_BYTES: usize = 1 << 20;
/// Maximum size of a cached object's JSON, in bytes.
const MAX_OBJECT_BYTES: usize = 64 << 10;
/// Time after which the cache is emptied.
const LIFETIME: Duration = Duration::from_secs(1);

/// The objects of a store. Clones share the cache.
#[derive(Clone)]
pub(super) struct Decoded {
    store: Arc<Store>,
    cache: Arc<Mutex<Cache>>,
}

#[derive(Default)]
struct Cache {
    /// The objects by version, which identifies one state of one object.
    objects: HashMap<u64, Object>,
    bytes: usize,
}

impl Decoded {
    pub(super) fn new(store: Arc<Store>) -> Self {
        Self { store, cache: Arc::default() }
    }

    /// Returns an object, or its summary if its body is only on disk.
    pub(super) fn get(&self, stored: &Arc<Stored>) -> Object {
        self.cached(stored).unwrap_or_else(|| self.build(stored, None))
    }

    /// Like [`get`](Self::get), but keeps the object for other callers. It reuses the header of `known`, if that
    /// object has the same body.
    pub(super) fn share(&self, stored: &Arc<Stored>, known: Option<&Object>) -> Object {
        if let Some(object) = self.cached(stored) {
            return object;
        }

        let object = self.build(stored, known);
        let size = object.body_bytes().len() + object.status_bytes().len();
        // A writer that finds its own version here must get the whole object.
        if size > MAX_OBJECT_BYTES || object.is_summary() {
            return object;
        }

        let mut cache = lock(&self.cache);
        if cache.objects.is_empty() {
            let cache = self.cache.clone();
            husk_util::task::spawn(async move {
                tokio::time::sleep(LIFETIME).await;
                let _expired = std::mem::take(&mut *lock(&cache));
            });
        }
        if cache.bytes + size > MAX_BYTES {
            cache.objects.clear();
            cache.bytes = 0;
        }

        cache.bytes += size;
        cache.objects.insert(stored.version, object.clone());
        object
    }

    fn cached(&self, stored: &Stored) -> Option<Object> {
        lock(&self.cache).objects.get(&stored.version).cloned()
    }

    fn build(&self, stored: &Arc<Stored>, known: Option<&Object>) -> Object {
        if stored.summary().is_some() {
            let store = Arc::downgrade(&self.store);
            let stub = stored.clone();
            return view(stored).into_summary(Box::new(move || load(store.upgrade().as_deref(), &stub)));
        }

        match known.filter(|known| std::ptr::eq(known.body_bytes(), &*stored.body)) {
            Some(known) => assemble(stored, known.with_status(None).with_revision(stored.version)),
            None => view(stored),
        }
    }
}

fn lock(cache: &Mutex<Cache>) -> MutexGuard<'_, Cache> {
    cache.lock().unwrap_or_else(PoisonError::into_inner)
}

fn load(store: Option<&Store>, stub: &Arc<Stored>) -> Result<Object, LoadError> {
    let store = store.ok_or_else(|| LoadError::Failed("the store is closed".into()))?;
    match store.load(stub) {
        Ok(whole) => Ok(view(&whole)),
        Err(error) if matches!(error.cause, ReadFailure::Expired) => {
            Err(LoadError::Replaced { revision: stub.version, current: store.version() })
        }
        Err(error) => Err(LoadError::Failed(error.to_string())),
    }
}

/// Returns an object as clients see it, with its resource version and status, but without data that is only on disk.
/// A damaged object becomes a placeholder.
pub(crate) fn view(stored: &Stored) -> Object {
    let repaired = || Object::from_value(&unreadable::body_or_placeholder(stored)).with_revision(stored.version);
    assemble(stored, unreadable::intact_body(stored).unwrap_or_else(repaired))
}

/// Returns the tree of [`view`].
pub(crate) fn decode(stored: &Stored) -> Shared {
    parsed(view(stored))
}

fn assemble(stored: &Stored, body: Object) -> Object {
    let resource = stored.key.resource();
    match &stored.status {
        Some(part) => volatile::merge(resource, body, part),
        None => condition_times::decode(resource, body),
    }
}
