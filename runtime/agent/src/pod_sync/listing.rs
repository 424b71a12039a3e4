//! Lists the pods without holding all their objects, which take several times the memory of their text once parsed.

use husk_api::static_pod::FILE_ANNOTATION;
use husk_apiserver::{Objects, PODS, Shared, StorageError};
use husk_core::io::PodUid;
use serde_json::Value;

use super::KnownPod;
use super::spec::has_zero_grace_period;
use crate::status::pod_object::{is_mirror_pod, is_terminating, uid_of};

/// The pods at one revision.
pub(super) struct Listing {
    pub(super) revision: u64,
    pub(super) pods: Vec<Listed>,
    /// The whole objects that the caller asked for.
    pub(super) selected: Vec<Shared>,
}

/// The parts of a pod object that are compared with the node's state.
pub(super) struct Listed {
    pub(super) uid: PodUid,
    /// The manifest that the mirror of a static pod names.
    pub(super) file: Option<String>,
    /// Set if the pod was deleted without a grace period. The node may never have had it, but its object needs a final status.
    pub(super) force_deleted: Option<KnownPod>,
}

impl Listing {
    pub(super) async fn read(objects: &Objects, select: impl Fn(&Value) -> bool) -> Result<Self, StorageError> {
        let scan = objects.storage(PODS.plural).scan(&PODS.scope(None), None).await?;
        let mut listing = Self { revision: scan.revision, pods: Vec::with_capacity(scan.len()), selected: Vec::new() };

        for object in scan {
            let object = object?;
            listing.pods.push(Listed::new(&object));
            if select(&object) {
                listing.selected.push(object);
            }
        }
        Ok(listing)
    }
}

impl Listed {
    fn new(object: &Value) -> Self {
        let is_force_deleted = is_terminating(object) && !is_mirror_pod(object) && has_zero_grace_period(object);
        Self {
            uid: uid_of(object),
            file: object["metadata"]["annotations"][FILE_ANNOTATION].as_str().map(str::to_owned),
            force_deleted: is_force_deleted.then(|| KnownPod::from_object(object)),
        }
    }
}
