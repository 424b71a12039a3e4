//! The kubelet's view of a claim and its volume.

use std::path::Path;

use husk_api::storage::{self, VOLUMES_DIR};
use husk_api::view;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::HostPathVolumeSource;
use serde_json::Value;

/// The source of a host path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A pod or a PersistentVolume, which `husk.allowedHostPaths` limits.
    User,
    /// The node's provisioner.
    Node,
}

/// A PersistentVolumeClaim that is bound to a volume on this node.
#[derive(Clone, Debug)]
pub struct BoundClaim {
    pub(crate) uid: String,
    /// The uid of the pod for which an ephemeral volume's claim was created.
    pub(crate) controller_uid: Option<String>,
    pub(crate) deleted_at: Option<Timestamp>,
    /// Whether the access mode is `ReadWriteOncePod`.
    pub(crate) is_exclusive: bool,
    pub(crate) source: HostPathVolumeSource,
    pub(crate) origin: Origin,
    /// Whether the pod's `fsGroup` applies. As upstream, it does not for a `hostPath` that a user has chosen.
    pub(crate) applies_fs_group: bool,
    /// The size limit in bytes.
    pub(crate) capacity: u64,
}

/// The reason why a pod cannot use a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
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
        let name = view::meta(volume).name();
        let spec = view::PersistentVolume::new(volume).spec();
        let host_path = spec.host_path();
        let directory = storage::provisioned_directory(volume);
        let unmountable = |why: &str| Err(ClaimError::Unmountable(format!("PersistentVolume {name:?} {why}")));
        let (path, kind) = match (directory, storage::path(volume)) {
            _ if spec.volume_mode() == "Block" => {
                return unmountable("is a block device, which WASI cannot mount; use volumeMode: Filesystem");
            }
            (Some(directory), _) => (data_dir.join(VOLUMES_DIR).join(directory).display().to_string(), "Directory"),
            (None, Some(path)) if !host_path.is_set() => (path.to_owned(), "Directory"),
            // Upstream's container runtimes create a missing path.
            (None, Some(path)) => match host_path.type_() {
                "" if !Path::new(path).exists() => (path.to_owned(), "DirectoryOrCreate"),
                kind => (path.to_owned(), kind),
            },
            (None, None) => {
                let source = storage::unsupported_source(volume).unwrap_or_default();
                return unmountable(&format!("is of type {source}, which needs a driver; use hostPath or local"));
            }
        };
        let applies_fs_group = directory.is_some() || !host_path.is_set();
        let origin = if directory.is_some() { Origin::Node } else { Origin::User };
        Ok(Self { applies_fs_group, origin, ..Self::at(claim, path, kind, storage::capacity_bytes(volume)) })
    }

    pub(crate) fn at(claim: &Value, path: String, kind: &str, capacity: u64) -> Self {
        let claim = view::PersistentVolumeClaim::new(claim);
        let meta = claim.meta();
        Self {
            uid: meta.uid().to_owned(),
            controller_uid: meta.controller().map(|owner| owner.uid().to_owned()),
            deleted_at: meta.deletion_timestamp().and_then(|time| time.parse().ok()),
            is_exclusive: claim.spec().access_modes().first() == "ReadWriteOncePod",
            source: HostPathVolumeSource { path, type_: Some(kind.to_owned()) },
            origin: Origin::Node,
            applies_fs_group: true,
            capacity,
        }
    }
}
