//! Host directories and files that are mounted into a container.

use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

/// A host directory or file that is mounted into a container.
///
/// As with a bind mount, each side sees the other's writes. Mounts can be nested in any order.
#[derive(Clone, Debug)]
pub struct Mount {
    /// Path on the host.
    pub host: PathBuf,
    /// Absolute path in the container.
    pub guest: String,
    /// Whether the mount is read-only.
    pub read_only: bool,
    /// File descriptor that `host` refers to, if any. It stays open for the lifetime of the container.
    pub held: Option<Arc<OwnedFd>>,
}

impl Mount {
    /// Path of the directory with a pod's service account token. It gets the last file descriptor, so that it does not
    /// renumber the other mounts.
    pub const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

    /// Creates a mount from a host path.
    pub fn new(host: impl Into<PathBuf>, guest: impl Into<String>, read_only: bool) -> Self {
        Self { host: host.into(), guest: guest.into(), read_only, held: None }
    }

    /// Creates a mount from an open file descriptor. Renaming or replacing the original path does not affect it.
    pub fn from_fd(open: OwnedFd, guest: impl Into<String>, read_only: bool) -> Self {
        let host = PathBuf::from(format!("/proc/self/fd/{}", open.as_raw_fd()));
        Self { host, guest: guest.into(), read_only, held: Some(Arc::new(open)) }
    }
}

/// Converts a path to one that is relative to the root, and resolves `.` and `..` without regard to symlinks.
pub(crate) fn relative_path(path: &str) -> PathBuf {
    let mut relative = PathBuf::new();
    for part in Path::new(path).components() {
        match part {
            Component::Normal(name) => relative.push(name),
            Component::ParentDir => drop(relative.pop()),
            _ => {}
        }
    }
    relative
}
