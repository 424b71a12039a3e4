//! The objects other than Pods in manifest directories and bundles. They are applied to the API and pruned from it.
//!
//! The scan of the directories publishes a [`Snapshot`], and [`reconcile::run`] makes the API match it. The only state
//! is on the objects themselves: annotations name the file and the version that each was applied from.

pub(crate) mod file;
mod prune;
pub(crate) mod reconcile;

use std::sync::Arc;
use std::time::Duration;

use husk_api::Problem;
use husk_apiserver::internal::Object;
use husk_apiserver::internal::is_alias;
use husk_apiserver::{Key, ManifestKinds, Resource};
use tokio::sync::watch;

use crate::pod_object::MANIFEST_ANNOTATION;

/// The field manager of the objects that come from files.
const MANAGER: &str = "husk-manifests";
/// The annotation that holds a digest of the version that was last applied.
const DIGEST_ANNOTATION: &str = "husk.dev/manifest-digest";
/// Maximum time for which static pods wait for the objects of a scan to be applied.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// An object that a file defines.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct FileObject {
    key: Key,
    /// The name of the file, with the prefix of its directory.
    file: String,
    /// The object as JSON text, which needs far less memory than a tree.
    json: String,
    digest: String,
    /// The position of the object, without a message.
    location: Problem,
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
}

/// The end of a [`channel`] that the scan uses.
#[derive(Debug)]
pub(crate) struct Publisher {
    current: watch::Sender<Arc<Snapshot>>,
    applied: watch::Receiver<Arc<Snapshot>>,
}

/// The end of a [`channel`] that the reconciler uses.
#[derive(Debug)]
pub(crate) struct Subscriber {
    current: watch::Receiver<Arc<Snapshot>>,
    applied: watch::Sender<Arc<Snapshot>>,
}

/// Creates the channel that carries snapshots from the scan to the reconciler.
pub(crate) fn channel() -> (Publisher, Subscriber) {
    let (current, applied) = (watch::channel(Arc::default()), watch::channel(Arc::default()));
    (Publisher { current: current.0, applied: applied.1 }, Subscriber { current: current.1, applied: applied.0 })
}

impl Publisher {
    /// Publishes a snapshot if it differs from the last one. Waits until its objects have been applied, so that a
    /// static pod does not start with the previous version of a ConfigMap.
    pub(crate) async fn publish(&mut self, snapshot: Snapshot) {
        if **self.current.borrow() == snapshot {
            return;
        }
        let snapshot = Arc::new(snapshot);
        if self.current.send_replace(snapshot.clone()).objects != snapshot.objects {
            // Static pods must run even if the store does not respond.
            let applied = self.applied.wait_for(|applied| Arc::ptr_eq(applied, &snapshot));
            let _ = tokio::time::timeout(APPLY_TIMEOUT, applied).await;
        }
    }
}

impl FileObject {
    fn resource(&self) -> Option<&'static Resource> {
        stored_resources().find(|resource| resource.qualified() == *self.key.resource)
    }

    fn problem(&self, message: String) -> String {
        Problem { message, ..self.location.clone() }.to_string()
    }
}

/// Returns the resources that files may define, each in the version in which it is stored.
fn stored_resources() -> impl Iterator<Item = &'static Resource> {
    ManifestKinds::resources().filter(|resource| !is_alias(resource))
}

/// Returns the file that a stored object is annotated with.
fn file_of(object: &Object) -> Option<&str> {
    object.meta().annotations().get(MANIFEST_ANNOTATION)
}

/// Formats an object's kind, namespace and name for a message.
fn describe(resource: &Resource, key: &Key) -> String {
    let separator = if key.namespace.is_empty() { "" } else { "/" };
    format!("{} {}{separator}{}", resource.kind, key.namespace, key.name)
}
