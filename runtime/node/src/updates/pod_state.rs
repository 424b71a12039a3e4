//! Snapshot of one pod.

use std::sync::Arc;

use husk_core::deletion::Deletion;
use husk_core::io::PodUid;
use husk_core::status::PodStatus;
use k8s_openapi::api::core::v1::Pod;

use crate::updates::view::ContainerView;

/// A snapshot of one of the node's pods.
#[derive(Clone, Debug)]
pub struct PodState {
    /// The pod's UID.
    pub uid: PodUid,
    /// The object as it was applied, with the status fields that the downward API exposes.
    pub pod: Arc<Pod>,
    /// The pod's status, or `None` once the pod has been reported as gone.
    pub status: Option<Arc<PodStatus>>,
    /// Per-container details that the status does not contain.
    pub views: Arc<[ContainerView]>,
    /// The pod's deletion, if it is being deleted.
    pub deletion: Option<Deletion>,
}
