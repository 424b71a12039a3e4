//! The objects other than Pods in manifest directories and bundles. They are applied to the API and pruned from it.
//!
//! The scan of the directories publishes a [`Snapshot`], and [`reconcile::run`] makes the API match it. The only state
//! is on the objects themselves: annotations name the file and the version that each was applied from.

pub(crate) mod file;
mod prune;
pub(crate) mod reconcile;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use husk_api::bundle::{DIGEST_ANNOTATION, MANIFEST_ANNOTATION};
use husk_api::manifest::content_digest;
use husk_api::{Problem, bundle};
use husk_apiserver::{Key, ManifestKinds, Object, Resource, is_alias};
use serde_json::Value;
use tokio::sync::watch;

/// The field manager of the objects that come from files.
const MANAGER: &str = "husk-manifests";
/// Maximum time for which static pods wait for the objects of a scan to be applied.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// An object that a file defines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FileObject {
    pub(crate) key: Key,
    /// The name of the file, with the prefix of its directory.
    pub(crate) file: String,
    /// The object as JSON text, which needs far less memory than a tree.
    pub(crate) json: String,
    pub(crate) digest: String,
    /// The rank of a bundle's claim on the object.
    pub(crate) rank: Option<i32>,
    /// The digest of the images of a bundle's workload.
    pub(crate) images: Option<String>,
    /// The position of the object, without a message.
    pub(crate) location: Problem,
}

/// The contents of the manifest directories at one scan.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Snapshot {
    /// The objects of the last valid version of each file, ordered by file name.
    pub(crate) objects: Vec<Arc<FileObject>>,
    /// The prefixes of the directories that could be listed.
    pub(crate) listed: Vec<&'static str>,
    /// The files whose current content is unknown, because they are invalid or unreadable.
    pub(crate) broken: Vec<String>,
    /// The names that occur in those files. An object may have been moved into one of them.
    pub(crate) mentioned: Vec<String>,
    /// Whether no file was being written, renamed or removed.
    pub(crate) is_settled: bool,
    /// For each static pod that does not run, by its content digest, the file whose different pod has its name.
    pub(crate) rivals: BTreeMap<String, String>,
}

/// The reason why a definition is not in effect, as the rest of a sentence that starts with the object's name.
#[derive(Debug)]
pub(crate) enum Failure {
    /// Another file or a client has the object.
    Conflict(String),
    Error(String),
}

/// The result of applying a snapshot.
#[derive(Debug, Default)]
pub(crate) struct Applied {
    pub(crate) snapshot: Arc<Snapshot>,
    /// The definitions that are not in effect, by their file and their digest.
    failures: BTreeMap<(String, String), Failure>,
}

impl Applied {
    /// Returns the reason why a definition is not in effect.
    pub(crate) fn failure(&self, object: &FileObject) -> Option<&Failure> {
        self.failures.get(&(object.file.clone(), object.digest.clone()))
    }

    pub(crate) fn has_succeeded(&self, object: &FileObject) -> bool {
        self.failure(object).is_none() && self.snapshot.objects.iter().any(|it| it.digest == object.digest)
    }
}

/// The end of a [`channel`] that the scan uses.
#[derive(Debug)]
pub(crate) struct Publisher {
    current: watch::Sender<Arc<Snapshot>>,
    applied: watch::Receiver<Arc<Applied>>,
}

/// The end of a [`channel`] that the reconciler uses.
#[derive(Debug)]
pub(crate) struct Subscriber {
    current: watch::Receiver<Arc<Snapshot>>,
    applied: watch::Sender<Arc<Applied>>,
}

/// Creates the channel that carries snapshots from the scan to the reconciler.
pub(crate) fn channel() -> (Publisher, Subscriber) {
    let (current, applied) = (watch::channel(Arc::default()), watch::channel(Arc::default()));
    (Publisher { current: current.0, applied: applied.1 }, Subscriber { current: current.1, applied: applied.0 })
}

impl Publisher {
    /// Returns a receiver for the results of the reconciler.
    pub(crate) fn applied(&self) -> watch::Receiver<Arc<Applied>> {
        self.applied.clone()
    }

    /// Publishes a snapshot if it differs from the last one. Waits until its objects have been applied, so that a
    /// static pod does not start with the previous version of a ConfigMap.
    pub(crate) async fn publish(&mut self, snapshot: Snapshot) {
        if **self.current.borrow() == snapshot {
            return;
        }
        let snapshot = Arc::new(snapshot);
        if self.current.send_replace(snapshot.clone()).objects != snapshot.objects {
            // Static pods must run even if the store does not respond.
            let applied = self.applied.wait_for(|applied| Arc::ptr_eq(&applied.snapshot, &snapshot));
            let _ = tokio::time::timeout(APPLY_TIMEOUT, applied).await;
        }
    }
}

impl FileObject {
    /// Returns another version of the definition.
    pub(crate) fn with_json(&self, object: &Value) -> Self {
        let json = object.to_string();
        Self { digest: content_digest(&json), json, ..self.clone() }
    }

    pub(crate) fn resource(&self) -> Option<&'static Resource> {
        stored_resources().find(|resource| resource.qualified() == *self.key.resource)
    }

    fn describe(&self) -> String {
        self.resource().map(|resource| describe(resource, &self.key)).unwrap_or_default()
    }

    fn problem(&self, message: String) -> String {
        Problem { message, ..self.location.clone() }.to_string()
    }
}

/// Returns the resources that files may define, each in the version in which it is stored.
pub(crate) fn stored_resources() -> impl Iterator<Item = &'static Resource> {
    ManifestKinds::resources().filter(|resource| !is_alias(resource))
}

/// Returns the file that a stored object is annotated with.
fn file_of(object: &Object) -> Option<&str> {
    object.meta().annotations().get(MANIFEST_ANNOTATION)
}

/// Formats an object's kind, namespace and name for a message.
fn describe(resource: &Resource, key: &Key) -> String {
    bundle::describe(resource.kind, &key.namespace, &key.name)
}
