//! The kubelet's view of a claim and its volume.

use std::collections::BTreeMap;
use std::path::Path;

use husk_api::storage::{self, VOLUMES_DIR};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::HostPathVolumeSource;
use serde_json::Value;

use super::host_path::Origin;

/// Subdirectory of the data directory that holds the claims of a node without an API server.
const STANDALONE_DIR: &str = "claims";

/// A PersistentVolumeClaim that is bound to a volume on this node.
#[derive(Clone, Debug)]
pub struct BoundClaim {
    pub(super) uid: String,
    /// The uid of the pod for which an ephemeral volume's claim was created.
    pub(super) controller_uid: Option<String>,
    pub(super) deleted_at: Option<Timestamp>,
    /// Whether the access mode is `ReadWriteOncePod`.
    pub(super) is_exclusive: bool,
    pub(super) source: HostPathVolumeSource,
    pub(super) origin: Origin,
    /// Whether the pod's `fsGroup` applies. As upstream, it does not for a `hostPath` that a user has chosen.
    pub(super) applies_fs_group: bool,
    /// The size limit in bytes.
    pub(super) capacity: u64,
}

/// The reason why a pod cannot use a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClaimError {
    /// The claim does not exist.
    NotFound,
    /// The claim is not bound yet.
    Unbound,
    /// The volume is missing or belongs to another node. The message is that of upstream's scheduler.
    Unschedulable(String),
    /// The volume cannot be mounted. The message names the cause and the remedy.
    Unmountable(String),
}

impl BoundClaim {
    /// Combines a claim with the PersistentVolume that it is bound to. Both are given as JSON.
    pub fn new(claim: &Value, volume: &Value, data_dir: &Path) -> Result<Self, ClaimError> {
        let name = volume["metadata"]["name"].as_str().unwrap_or_default();
        let host_path = &volume["spec"]["hostPath"];
        let directory = storage::provisioned_directory(volume);
        let unmountable = |why: &str| Err(ClaimError::Unmountable(format!("PersistentVolume {name:?} {why}")));
        let (path, kind) = match (directory, storage::path(volume)) {
            _ if volume["spec"]["volumeMode"] == "Block" => {
                return unmountable("is a block device, which WASI cannot mount; use volumeMode: Filesystem");
            }
            (Some(directory), _) => (data_dir.join(VOLUMES_DIR).join(directory).display().to_string(), "Directory"),
            (None, Some(path)) if host_path.is_null() => (path.to_owned(), "Directory"),
            // Upstream's container runtimes create a missing path.
            (None, Some(path)) => match host_path["type"].as_str().unwrap_or_default() {
                "" if !Path::new(path).exists() => (path.to_owned(), "DirectoryOrCreate"),
                kind => (path.to_owned(), kind),
            },
            (None, None) => {
                let source = storage::unsupported_source(volume).unwrap_or_default();
                return unmountable(&format!("is of type {source}, which needs a driver; use hostPath or local"));
            }
        };
        let applies_fs_group = directory.is_some() || host_path.is_null();
        let origin = if directory.is_some() { Origin::Node } else { Origin::User };
        Ok(Self { applies_fs_group, origin, ..Self::at(claim, path, kind, storage::capacity_bytes(volume)) })
    }

    fn at(claim: &Value, path: String, kind: &str, capacity: u64) -> Self {
        let metadata = &claim["metadata"];
        let mut owners = metadata["ownerReferences"].as_array().into_iter().flatten();
        let controller = owners.find(|owner| owner["controller"] == true);
        Self {
            uid: metadata["uid"].as_str().unwrap_or_default().to_owned(),
            controller_uid: controller.and_then(|owner| owner["uid"].as_str()).map(str::to_owned),
            deleted_at: metadata["deletionTimestamp"].as_str().and_then(|time| time.parse().ok()),
            is_exclusive: claim["spec"]["accessModes"][0] == "ReadWriteOncePod",
            source: HostPathVolumeSource { path, type_: Some(kind.to_owned()) },
            origin: Origin::Node,
            applies_fs_group: true,
            capacity,
        }
    }
}

/// Claims by namespace and name.
pub(crate) type Claims = BTreeMap<(String, String), Result<BoundClaim, ClaimError>>;

/// Binds the claims among validated objects without a controller: each to a matching PersistentVolume among them, or
/// else to a directory that is named after the claim.
pub(crate) fn bind_standalone(objects: &[Value], data_dir: &Path) -> Claims {
    let mut volumes: Vec<&Value> = objects.iter().filter(|object| object["kind"] == "PersistentVolume").collect();
    volumes.sort_by_key(|volume| (volume["spec"]["claimRef"].is_null(), storage::capacity_bytes(volume)));
    let mut claims = Claims::new();
    let mut unbound: Vec<&Value> = objects.iter().filter(|object| object["kind"] == "PersistentVolumeClaim").collect();
    unbound.sort_by_key(|claim| claim["spec"]["volumeName"].is_null());
    for (index, claim) in unbound.into_iter().enumerate() {
        let namespace = claim["metadata"]["namespace"].as_str().unwrap_or(husk_api::DEFAULT_NAMESPACE);
        let name = claim["metadata"]["name"].as_str().unwrap_or_default();
        let wanted = claim["spec"]["volumeName"].as_str().filter(|name| !name.is_empty());
        let matching = volumes.iter().position(|volume| {
            let reserved = &volume["spec"]["claimRef"];
            (reserved.is_null() || reserved["name"] == name && reserved["namespace"] == namespace)
                && wanted.is_none_or(|wanted| volume["metadata"]["name"] == wanted)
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
        let request = &claim["spec"]["resources"]["requests"]["storage"];
        let request = request.as_str().map_or_else(|| request.to_string(), str::to_owned);
        return Err(ClaimError::Unmountable(format!(
            "the claim {name:?} requests {request}, but the disk that holds {} has only {}Mi; request less",
            parent.display(),
            disk >> 20
        )));
    }
    Ok(BoundClaim::at(claim, path.display().to_string(), "Directory", storage::requested_bytes(claim)))
}
