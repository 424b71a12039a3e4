//! Protects the uploaded modules and the images of bundles that pods, workloads and revisions refer to from image garbage
//! collection, and the images of the last good versions of workloads.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use husk_api::bundle::{IMAGES_ANNOTATION, RELEASES};
use husk_api::manifest::template_path;
use husk_api::modules::MODULES_ANNOTATION;
use husk_api::{trial, view};
use husk_apiserver::RESOURCES;
use husk_images::bundle::ForNode;
use husk_images::{ImageStore, StoreError};
use husk_store::{Scope, Store};
use husk_util::{idle, next_tick, run_blocking};
use tokio::sync::watch;

/// Interval of scans while the objects change.
const SCAN_INTERVAL: Duration = Duration::from_secs(2);
/// Delay before a failed update of the list is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// The image store retains every upload while the list has other characters than those of digests, such as spaces.
const UNKNOWN: &str = "some objects are unreadable\n";

const DIGEST_PREFIX: &str = "sha256:";
const DIGEST_LENGTH: usize = DIGEST_PREFIX.len() + 64;

/// Maintains the image store's list of retained uploads.
pub(crate) struct Retention {
    objects: Weak<Store>,
    /// Locked during a refresh, so that an older list never replaces a newer one.
    images: Mutex<ImageStore>,
    data_dir: PathBuf,
    node: ForNode,
}

impl Retention {
    pub(crate) fn new(objects: &Arc<Store>, data_dir: PathBuf, node: ForNode) -> Self {
        Self { objects: Arc::downgrade(objects), images: Mutex::new(ImageStore::of(&data_dir)), data_dir, node }
    }

    /// Binds the pods of an earlier release to their images. Blocks on disk I/O.
    pub(crate) fn bind_shipments(&self) -> Result<(), StoreError> {
        self.objects.upgrade().map_or(Ok(()), |objects| crate::shipments::bind(&objects, &self.data_dir, &self.node))
    }

    /// Follows the changes of the objects, for the lifetime of the agent.
    pub(crate) async fn run(self: Arc<Self>, mut version: watch::Receiver<u64>) {
        let mut is_first = true;
        loop {
            version.mark_unchanged();
            let this = self.clone();
            let pass = run_blocking(move || {
                if is_first {
                    this.images.lock().unwrap_or_else(PoisonError::into_inner).remove_interrupted_uploads()?;
                }
                this.refresh()?;

                // The start may have met a full disk.
                if is_first { this.bind_shipments() } else { Ok(()) }
            });

            if let Ok(Err(error)) = pass.await {
                tracing::warn!(%error, "cannot update the list of retained modules");
                idle(tokio::time::sleep(RETRY_DELAY)).await;
                continue;
            }

            is_first = false;
            idle(next_tick(SCAN_INTERVAL)).await;
            let _ = idle(version.changed()).await;
        }
    }

    /// Returns the modules whose compiled code must stay. A pod's status names them even before the pod has been
    /// restored. Blocks on disk I/O.
    pub(crate) fn needed_modules(&self) -> Option<Vec<[u8; 32]>> {
        let digests = needed_digests(&*self.objects.upgrade()?);
        let modules = ImageStore::of(&self.data_dir).listed_modules(&digests);
        modules.inspect_err(|error| tracing::warn!(%error, "cannot list the modules in use; keeping all code")).ok()
    }

    /// Brings the list up to date. Blocks on disk I/O.
    pub(crate) fn refresh(&self) -> Result<(), StoreError> {
        let images = self.images.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(digests) = self.objects.upgrade().map(|objects| referenced_digests(&objects)) else { return Ok(()) };

        images.retain_uploads(&digests)
    }
}

/// Returns the digests in the annotations of all pods and pod templates, one per line.
fn referenced_digests(store: &Store) -> String {
    let has_pods = |kind: &str| matches!(kind, "Pod" | "ControllerRevision") || template_path(kind).is_some();

    let mut digests = BTreeSet::new();
    for resource in RESOURCES.iter().filter(|resource| has_pods(resource.kind)) {
        for object in store.list(Scope { resource: &resource.qualified(), namespace: None }).objects {
            add_digests(str::from_utf8(&object.body).unwrap_or_default(), &mut digests);
        }
    }
    add_last_good_digests(store, &mut digests);

    let head = if store.is_incomplete() { UNKNOWN } else { "" };
    lines(head, &digests)
}

/// Returns the digests of the images of unfinished pods and of last good versions, one per line.
fn needed_digests(store: &Store) -> String {
    let mut digests = BTreeSet::new();
    for pod in store.list(Scope { resource: "pods", namespace: None }).objects {
        let pod = view::Encoded::new(&pod.body);
        let status = pod.json().get("status");

        if !matches!(status.get("phase").as_str(), Some("Succeeded" | "Failed")) {
            add_all_digests(&status.to_value().to_string(), &mut digests);
        }
    }

    add_last_good_digests(store, &mut digests);
    lines("", &digests)
}

fn add_last_good_digests(store: &Store, digests: &mut BTreeSet<String>) {
    for record in store.list(Scope { resource: trial::RECORDS, namespace: None }).objects {
        let record = view::Encoded::new(&record.body);
        add_all_digests(&record.json().get("good").to_value().to_string(), digests);
    }
    for record in store.list(Scope { resource: RELEASES, namespace: None }).objects {
        let record = view::Encoded::new(&record.body);
        add_all_digests(&record.json().get("spec").get("images").to_value().to_string(), digests);
    }
}

fn lines(head: &str, digests: &BTreeSet<String>) -> String {
    digests.iter().fold(head.to_owned(), |lines, digest| lines + digest + "\n")
}

/// Finds the digests in an object's JSON. Searching the text spares the agent from parsing every pod after each change.
fn add_digests(json: &str, digests: &mut BTreeSet<String>) {
    for value in json.split(MODULES_ANNOTATION).skip(1).filter_map(|rest| rest.strip_prefix("\":\"")) {
        // The value is a JSON object in a string, so all quotes before its end are escaped.
        let value = value.split("}\"").next().unwrap_or_default();
        add_all_digests(value, digests);
    }
    for value in json.split(IMAGES_ANNOTATION).skip(1).filter_map(|rest| rest.strip_prefix("\":\"")) {
        add_all_digests(value.get(..DIGEST_LENGTH).unwrap_or_default(), digests);
    }
}

fn add_all_digests(text: &str, digests: &mut BTreeSet<String>) {
    for (start, _) in text.match_indices(DIGEST_PREFIX) {
        let digest = text.get(start..start + DIGEST_LENGTH).filter(|it| it.bytes().all(|byte| byte.is_ascii_graphic()));
        digests.extend(digest.map(str::to_owned));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_annotated_digests_are_found() {
        let [first, second, other] = ["a", "b", "c"].map(|digit| format!("sha256:{}", digit.repeat(64)));
        let value = json!({"/odd}": first, "/sha256/b.wasm": second}).to_string();
        let metadata = json!({"annotations": {MODULES_ANNOTATION: value}, "managedFields": {"f:husk.dev/modules": {}}});

        let mut found = BTreeSet::new();
        add_digests(&json!({"data": {"metadata": metadata, "spec": {"image": other}}}).to_string(), &mut found);
        assert_eq!(found, BTreeSet::from([first, second]));
    }
}
