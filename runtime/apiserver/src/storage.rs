//! The storage interface: compare-and-swap on `metadata.resourceVersion`, lists and watches.
//!
//! A storage returns each object as an [`Object`], which holds bytes.

pub(crate) mod changes;
pub(crate) mod memory;
mod snapshot;

use std::sync::Arc;

use async_trait::async_trait;
use husk_api::object::LoadError;
pub(crate) use husk_api::object::Object;
use husk_util::run_blocking;
use serde_json::Value;

pub use self::changes::Update;
pub use self::snapshot::Snapshot;
use crate::storage::changes::Watch;

/// An immutable, shared object.
pub type Shared = Arc<Value>;

/// The storage key of an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    /// Group-qualified resource name, such as `pods` or `poddisruptionbudgets.policy`.
    pub resource: Arc<str>,
    /// Namespace, or empty for a cluster-scoped object.
    pub namespace: String,
    /// Name of the object.
    pub name: String,
}

impl Key {
    /// Creates a key. `namespace` is empty for a cluster-scoped object.
    pub fn new(resource: impl Into<Arc<str>>, namespace: &str, name: &str) -> Self {
        Self { resource: resource.into(), namespace: namespace.into(), name: name.into() }
    }
}

/// Objects of one resource, in one namespace or in all of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scope {
    /// As in [`Key::resource`].
    pub resource: Arc<str>,
    /// The namespace, or `None` for all namespaces.
    pub namespace: Option<String>,
}

impl Scope {
    /// Returns whether the key is in this scope.
    pub fn has(&self, key: &Key) -> bool {
        key.resource == self.resource && self.namespace.as_ref().is_none_or(|namespace| *namespace == key.namespace)
    }
}

/// Precondition of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expected {
    /// The object must not exist.
    Absent,
    /// The object must have exactly this revision.
    Revision(u64),
}

/// Objects in the order of their keys.
#[derive(Clone, Debug, Default)]
pub struct Page {
    /// Revision of the storage at the time of the listing.
    pub revision: u64,
    /// The listed objects.
    pub items: Vec<Shared>,
}

/// An error of a storage operation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StorageError {
    /// The precondition of a write was not met.
    #[error("the object does not match the write's precondition")]
    Conflict,
    /// The changes since the requested revision are no longer retained.
    #[error("too old resource version: {asked} ({oldest})")]
    Expired {
        /// The requested revision.
        asked: u64,
        /// The oldest revision from which a watch can start.
        oldest: u64,
    },
    /// The requested revision does not exist yet.
    #[error("Too large resource version: {asked}, current: {current}")]
    Future {
        /// The requested revision.
        asked: u64,
        /// The current revision of the storage.
        current: u64,
    },
    /// Any other failure, such as an I/O error.
    #[error("{0}")]
    Failed(String),
}

/// A revisioned object store.
///
/// Each write, including a deletion, gets the next revision, which becomes the object's `metadata.resourceVersion`. An
/// acknowledged write is never lost.
#[async_trait]
pub trait Storage: Send + Sync + 'static {
    /// Returns the revision of the last write.
    fn revision(&self) -> u64;

    /// Returns an object, if it exists.
    async fn read(&self, key: &Key) -> Result<Option<Object>, StorageError>;

    /// Like [`read`](Self::read), but may return a [summary](Object::is_summary), and so never needs the disk.
    async fn read_summary(&self, key: &Key) -> Result<Option<Object>, StorageError> {
        self.read(key).await
    }

    /// Lists the objects in a scope in key order, starting after the key `after`.
    async fn snapshot(&self, scope: &Scope, after: Option<&Key>) -> Result<Snapshot, StorageError>;

    /// Writes an object and returns it with its new revision.
    async fn write(&self, key: &Key, expected: Expected, object: Value) -> Result<Object, StorageError>;

    /// Creates an object from its canonical JSON.
    async fn create_encoded(&self, key: &Key, json: &[u8]) -> Result<(), StorageError> {
        self.write(key, Expected::Absent, parse(json)?).await.map(drop)
    }

    /// Replaces the status of an object with this JSON, if the object still has the revision of `current`.
    async fn write_status(&self, key: &Key, current: &Object, status: Vec<u8>) -> Result<Object, StorageError> {
        self.write(key, Expected::Revision(current.revision()), parsed_with_status(current, &status)?).await
    }

    /// Deletes an object if it has the given revision. Returns its last state with the revision of the deletion, which
    /// is a summary if it cannot be read.
    async fn erase(&self, key: &Key, revision: u64) -> Result<Object, StorageError>;

    /// Watches a scope for changes after the revision `since`.
    fn watch(&self, scope: Scope, since: u64) -> Result<Watch, StorageError>;
}

/// The annotation in which `kubectl apply` repeats an object. It is empty in a [summary](Object::is_summary).
pub const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Returns the whole object. A [summary](Object::is_summary) is completed from the disk, on a thread that may block.
pub async fn load(object: Object) -> Result<Object, StorageError> {
    if !object.is_summary() {
        return Ok(object);
    }

    let loaded = Box::pin(run_blocking(move || load_blocking(object))).await;
    loaded.map_err(|error| StorageError::Failed(error.to_string()))?
}

fn load_blocking(object: Object) -> Result<Object, StorageError> {
    object.load_blocking().map_err(|error| match error {
        LoadError::Replaced { revision, current } => StorageError::Expired { asked: revision, oldest: current },
        LoadError::Failed(message) => StorageError::Failed(message),
    })
}

/// Returns the tree of an object.
pub fn parsed(object: Object) -> Shared {
    Arc::new(object.to_value())
}

/// Returns the tree of an object with another status.
pub fn parsed_with_status(object: &Object, status: &[u8]) -> Result<Value, StorageError> {
    let mut tree = object.with_status(None).to_value();
    tree["status"] = parse(status)?;
    Ok(tree)
}

/// Returns the error for an object whose JSON cannot be parsed. Storing it would fail every list.
pub fn not_readable(error: serde_json::Error) -> StorageError {
    StorageError::Failed(format!("the object was not stored, because it could not be read back: {error}; simplify it"))
}

fn parse(json: &[u8]) -> Result<Value, StorageError> {
    serde_json::from_slice(json).map_err(not_readable)
}

/// Returns `metadata.resourceVersion` as a number, or 0 if it is absent.
pub fn revision_of(object: &Value) -> u64 {
    object["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Sets `metadata.resourceVersion`.
pub fn set_revision(object: &mut Value, revision: u64) {
    if object.is_object() {
        object["metadata"]["resourceVersion"] = revision.to_string().into();
    }
}
