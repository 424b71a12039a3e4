//! Binds the claims of a node that has no controllers.

use std::collections::BTreeMap;
use std::path::Path;

use husk_api::{storage, view};
use serde_json::Value;

use crate::references::bound::{BoundClaim, ClaimError};

/// Subdirectory of the data directory that holds the claims of a node without an API server.
const STANDALONE_DIR: &str = "claims";

/// Claims by namespace and name.
pub(crate) type Claims = BTreeMap<(String, String), Result<BoundClaim, ClaimError>>;

/// Binds the claims among validated objects without a controller: each to a matching PersistentVolume among them, or
/// else to a directory that is named after the claim.
pub(crate) fn bind_standalone(objects: &[Value], data_dir: &Path) -> Claims {
    let mut volumes: Vec<&Value> =
        objects.iter().filter(|object| view::Object::new(object).kind() == "PersistentVolume").collect();
    volumes.sort_by_key(|volume| {
        (!view::PersistentVolume::new(volume).spec().claim_ref().is_set(), storage::capacity_bytes(volume))
    });
    let mut claims = Claims::new();
    let mut unbound: Vec<&Value> =
        objects.iter().filter(|object| view::Object::new(object).kind() == "PersistentVolumeClaim").collect();
    unbound.sort_by_key(|claim| view::PersistentVolumeClaim::new(claim).spec().volume_name().is_empty());
    for (index, claim) in unbound.into_iter().enumerate() {
        let meta = view::meta(claim);
        let namespace = Some(meta.namespace()).filter(|name| !name.is_empty()).unwrap_or(husk_api::DEFAULT_NAMESPACE);
        let name = meta.name();
        let wanted = Some(view::PersistentVolumeClaim::new(claim).spec().volume_name()).filter(|name| !name.is_empty());
        let matching = volumes.iter().position(|volume| {
            let reserved = view::PersistentVolume::new(volume).spec().claim_ref();
            (!reserved.is_set() || reserved.name() == name && reserved.namespace() == namespace)
                && wanted.is_none_or(|wanted| view::meta(volume).name() == wanted)
                && storage::mismatch(claim, volume).is_none()
        });
        let bound = match (matching, wanted) {
            (Some(matching), _) => BoundClaim::new(claim, volumes.remove(matching), data_dir),
            (None, Some(wanted)) => Err(ClaimError::Unmountable(format!(
                "claim {name:?} needs the PersistentVolume {wanted:?}; add one that matches it, or remove volumeName"
            ))),
            (None, None) => standalone(claim, &data_dir.join(STANDALONE_DIR), namespace, name),
        };
        // Markers that a killed run has left in the data directory must not match.
        let uid = format!("{}-{index}", std::process::id());
        claims.insert((namespace.to_owned(), name.to_owned()), bound.map(|bound| BoundClaim { uid, ..bound }));
    }
    claims
}

fn standalone(claim: &Value, parent: &Path, namespace: &str, name: &str) -> Result<BoundClaim, ClaimError> {
    let path = parent.join(namespace).join(name);
    let created = super::create_private_dir(parent).and_then(|()| {
        if path.exists() { Ok(()) } else { super::empty_dir::create(&path, &Default::default(), Default::default()) }
    });
    created.map_err(|error| ClaimError::Unmountable(format!("cannot create {}: {error}", path.display())))?;
    let disk = rustix::fs::statvfs(&path).map_or(u64::MAX, |stats| stats.f_blocks.saturating_mul(stats.f_frsize));
    // A file system without a size limit reports no blocks.
    if disk > 0 && storage::requested_bytes(claim) > disk {
        let requests = view::PersistentVolumeClaim::new(claim).spec().resources().requests();
        let request = requests.get("storage").unwrap_or_default().to_value();
        let request = request.as_str().map_or_else(|| request.to_string(), str::to_owned);
        return Err(ClaimError::Unmountable(format!(
            "the claim {name:?} requests {request}, but the disk that holds {} has only {}Mi; request less",
            parent.display(),
            disk >> 20
        )));
    }
    Ok(BoundClaim::at(claim, path.display().to_string(), "Directory", storage::requested_bytes(claim)))
}
