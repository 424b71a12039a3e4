//! Resolves claims for the kubelet.

use std::path::Path;

use husk_api::{storage, view};
use husk_apiserver::{NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, Resource};
use husk_node::volumes::{BoundClaim, ClaimError};
use husk_store::{Object, ObjectKey, Scope, Store};
use serde_json::Value;

/// Returns a stored claim with its volume, if the two are bound to each other and the volume is on this node.
pub(super) fn bound_claim(
    store: &Store,
    data_dir: &Path,
    namespace: &str,
    name: &str,
) -> Result<BoundClaim, ClaimError> {
    let parse = |object: &Object| serde_json::from_slice::<Value>(&object.body).ok();
    let get = |resource: &Resource, namespace: &str, name: &str| {
        parse(&*store.object(&ObjectKey::new(resource.plural, namespace, name))?)
    };
    let claim = get(&PERSISTENT_VOLUME_CLAIMS, namespace, name).ok_or(ClaimError::NotFound)?;
    let fields = view::PersistentVolumeClaim::new(&claim);
    let volume_name = fields.spec().volume_name();
    if volume_name.is_empty() || fields.status().phase() == "Pending" {
        return Err(ClaimError::Unbound);
    }

    let volume = get(&PERSISTENT_VOLUMES, "", volume_name);
    let volume =
        volume.filter(|volume| view::PersistentVolume::new(volume).spec().claim_ref().uid() == fields.meta().uid());
    let volume = volume.ok_or_else(|| {
        let message = format!("persistentvolumeclaim {name:?} bound to non-existent persistentvolume {volume_name:?}");
        ClaimError::Unschedulable(message)
    })?;
    let nodes = store.list(Scope { resource: NODES.plural, namespace: None }).objects;
    let mut nodes = nodes.iter().filter_map(|node| parse(node));
    let has_affinity = view::PersistentVolume::new(&volume).spec().node_affinity().is_set();
    if has_affinity && !nodes.any(|node| storage::admits_node(&volume, &node)) {
        return Err(ClaimError::Unschedulable("1 node(s) didn't match PersistentVolume's node affinity".into()));
    }
    BoundClaim::new(&claim, &volume, data_dir)
}
