//! The directory of a pod in the data directory.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use husk_core::io::PodUid;

use crate::security::users::PODS_DIR;
use crate::volumes::markers::{self, stale};

/// Held while stale directories are removed.
static REMOVING: Mutex<()> = Mutex::new(());

/// Returns the path of a pod's directory in the data directory.
pub fn pod_dir(data_dir: &Path, pod: &PodUid) -> PathBuf {
    data_dir.join(PODS_DIR).join(pod.0.as_ref())
}

/// Removes a pod's directory. A failure is logged, and a running kubelet retries the removal.
pub fn remove(folder: &Path) {
    markers::forget(folder);
    if let Err(error) = try_remove(folder) {
        stale().push(folder.to_owned());
        tracing::warn!(folder = %folder.display(), %error, "can't remove the pod's directory");
    }
}

/// Retries the failed removals in the background.
pub(crate) fn remove_stale() {
    if stale().is_empty() {
        return;
    }

    husk_util::task::detach(|| {
        let Ok(_removing) = REMOVING.try_lock() else { return };
        let dirs = stale().clone();
        for dir in dirs.iter().filter(|dir| try_remove(dir).is_ok()) {
            stale().retain(|stale| stale != dir);
        }
    });
}

/// Ends the retries for a directory that a pod with the same uid is about to use, after a last attempt.
pub(crate) fn reuse(dir: &Path) {
    if !stale().iter().any(|stale| stale == dir) {
        return;
    }

    let _removing = REMOVING.lock().unwrap_or_else(PoisonError::into_inner);
    let _ = try_remove(dir);
    stale().retain(|stale| stale != dir);
}

fn try_remove(dir: &Path) -> std::io::Result<()> {
    match husk_util::remove_tree(dir) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
