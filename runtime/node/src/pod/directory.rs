//! The directory of a pod in the data directory.

use std::path::{Path, PathBuf};

use husk_core::io::PodUid;

use crate::security::users::PODS_DIR;

/// Returns the path of a pod's directory in the data directory.
pub fn pod_dir(data_dir: &Path, pod: &PodUid) -> PathBuf {
    data_dir.join(PODS_DIR).join(pod.0.as_ref())
}

/// Removes a pod's directory and logs a failure.
pub fn remove(folder: &Path) {
    if let Err(error) = husk_engine::remove_tree(folder)
        && error.kind() != std::io::ErrorKind::NotFound
    {
        tracing::warn!(folder = %folder.display(), %error, "can't remove the pod's directory");
    }
}
