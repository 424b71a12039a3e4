//! The files in the data directory that both the store and the import of bundles use.

use std::path::{Path, PathBuf};

/// Directory for the pods of bundles, relative to the data directory.
const PODS: &str = "bundle-pods";
/// File name suffix of a pods file.
pub(crate) const PODS_SUFFIX: &str = ".yaml";
/// File with the keys that a signed settings document has set, relative to the data directory.
pub const MANAGED_KEYS: &str = "managed/keys.pem";

/// Returns the directory that holds the pods of bundles.
pub fn pods_dir(data_dir: &Path) -> PathBuf {
    data_dir.join(PODS)
}

/// Returns the path of the file that holds the pods of a bundle.
pub(crate) fn pods_path(data_dir: &Path, bundle: &str) -> PathBuf {
    pods_dir(data_dir).join(format!("{bundle}{PODS_SUFFIX}"))
}

/// Returns the path of [`MANAGED_KEYS`] if that file exists, and otherwise `own`.
pub fn managed_keys_or(own: Vec<PathBuf>, data_dir: &Path) -> Vec<PathBuf> {
    Some(data_dir.join(MANAGED_KEYS)).filter(|path| crate::files::may_exist(path)).map_or(own, |path| vec![path])
}
