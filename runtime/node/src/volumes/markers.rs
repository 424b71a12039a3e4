//! The records of which pods have mounted which claims.
//!
//! A marker is an empty file in the pod's directory, named after the claim's uid. It survives a restart, so a restored
//! pod keeps a `ReadWriteOncePod` claim and a claim that is being deleted. A marker that the disk does not accept is kept
//! in memory, so that a pod can start to free that disk.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::security::users::PODS_DIR;

/// Subdirectory of a pod's directory that holds the markers of its claims.
const MARKERS_DIR: &str = "claims";

/// Returns the paths of the markers that could not be written. They are global, like the files that they stand for.
fn unwritten() -> MutexGuard<'static, Vec<PathBuf>> {
    static UNWRITTEN: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());
    UNWRITTEN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the directories of terminated pods that could not be removed, as on a read-only disk. Their markers are void.
pub(crate) fn stale() -> MutexGuard<'static, Vec<PathBuf>> {
    static STALE: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());
    STALE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns whether a directory is that of a terminated pod.
fn is_stale(dir: &Path) -> bool {
    stale().iter().any(|stale| stale.file_name() == dir.file_name())
}

fn path(pod_dir: &Path, claim_uid: &str) -> PathBuf {
    pod_dir.join(MARKERS_DIR).join(claim_uid)
}

/// Returns whether a pod in the data directory has mounted the claim with this uid and has not been torn down.
pub fn is_claim_mounted(data_dir: &Path, claim_uid: &str) -> bool {
    is_marked_in(&data_dir.join(PODS_DIR), claim_uid)
}

/// Returns whether any pod may have a marker. An unreadable one counts, because the data of a mounted claim must not be
/// deleted.
pub(super) fn is_marked_in(pods_dir: &Path, claim_uid: &str) -> bool {
    if claim_uid.is_empty() {
        return false;
    }
    if unwritten().iter().any(|marker| marker.ends_with(claim_uid)) {
        return true;
    }

    let may_exist = |error: io::Error| !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory);
    let is_marked = |pod: PathBuf| !is_stale(&pod) && path(&pod, claim_uid).try_exists().unwrap_or_else(may_exist);
    fs::read_dir(pods_dir)
        .map_or_else(may_exist, |mut pods| pods.any(|pod| pod.map_or(true, |pod| is_marked(pod.path()))))
}

/// Returns whether the pod with this directory has a marker.
pub(super) fn exists(pod_dir: &Path, claim_uid: &str) -> bool {
    let marker = path(pod_dir, claim_uid);
    marker.exists() || unwritten().contains(&marker)
}

/// Creates a marker. Returns its file, which is not synced yet, unless the marker is in memory.
pub(super) fn create(pod_dir: &Path, claim_uid: &str) -> Option<File> {
    let marker = path(pod_dir, claim_uid);
    let file = fs::create_dir_all(pod_dir.join(MARKERS_DIR)).and_then(|()| File::create(&marker)).ok();
    if file.is_none() {
        unwritten().push(marker);
    }
    file
}

/// Drops the markers in memory of the pod with this directory.
pub(crate) fn forget(pod_dir: &Path) {
    unwritten().retain(|marker| !marker.starts_with(pod_dir));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unwritable_marker_counts_until_it_is_forgotten() {
        let data = tempfile::tempdir().expect("a directory");
        fs::write(data.path().join(PODS_DIR), "").expect("written");
        let pod = data.path().join("pods/u-1");

        assert!(create(&pod, "c-1").is_none());
        assert!(exists(&pod, "c-1") && is_claim_mounted(data.path(), "c-1"));

        forget(&pod);
        assert!(!is_claim_mounted(data.path(), "c-1"));
    }

    #[test]
    fn unreadable_marker_counts() {
        let data = tempfile::tempdir().expect("a directory");
        let pod = data.path().join("pods/u-1");
        fs::create_dir_all(&pod).expect("created");
        std::os::unix::fs::symlink(MARKERS_DIR, pod.join(MARKERS_DIR)).expect("a loop");

        assert!(is_claim_mounted(data.path(), "c-2"));
    }
}
