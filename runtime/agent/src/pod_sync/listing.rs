//! Lists the pods without decoding them.

use husk_api::static_pod::FILE_ANNOTATION;
use husk_apiserver::{Object, Objects, PODS, StorageError};
use husk_core::io::PodUid;

use super::KnownPod;
use super::spec::has_zero_grace_period;
use crate::pod_object::{is_mirror, node_uid};

/// The pods at one revision.
pub(super) struct Listing {
    pub(super) revision: u64,
    pub(super) pods: Vec<Listed>,
    /// The whole objects that the caller asked for.
    pub(super) selected: Vec<Object>,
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
    pub(super) async fn read(
        objects: &Objects,
        select: &(dyn Fn(&Object) -> bool + Sync),
    ) -> Result<Self, StorageError> {
        let scan = objects.snapshot(&PODS.scope(None)).await?;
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
    fn new(object: &Object) -> Self {
        let meta = object.meta();
        let is_force_deleted = object.is_terminating() && !is_mirror(meta) && has_zero_grace_period(object);
        Self {
            uid: node_uid(object),
            file: meta.annotations().get(FILE_ANNOTATION).map(str::to_owned),
            force_deleted: is_force_deleted.then(|| KnownPod::new(meta)),
        }
    }
}
