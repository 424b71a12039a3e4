//! Resolves claims for the kubelet.

use std::path::Path;

use husk_api::storage;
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
    let volume_name = claim["spec"]["volumeName"].as_str().filter(|_| claim["status"]["phase"] != "Pending");
    let volume_name = volume_name.ok_or(ClaimError::Unbound)?;
    let volume = get(&PERSISTENT_VOLUMES, "", volume_name);
    let volume = volume.filter(|volume| volume["spec"]["claimRef"]["uid"] == claim["metadata"]["uid"]);
    let volume = volume.ok_or_else(|| {
        let message = format!("persistentvolumeclaim {name:?} bound to non-existent persistentvolume {volume_name:?}");
        ClaimError::Unschedulable(message)
    })?;
    let nodes = store.list(Scope { resource: NODES.plural, namespace: None }).objects;
    let mut nodes = nodes.iter().filter_map(|node| parse(node));
    if !volume["spec"]["nodeAffinity"].is_null() && !nodes.any(|node| storage::admits_node(&volume, &node)) {
        return Err(ClaimError::Unschedulable("1 node(s) didn't match PersistentVolume's node affinity".into()));
    }
    BoundClaim::new(&claim, &volume, data_dir)
}
