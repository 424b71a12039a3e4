//! Errors of the node's image store.

use std::io;
use std::path::{Path, PathBuf};

use husk_engine::ImageError;
use husk_util::{Shortage, is_disk_fault, os_cause};

use crate::digest::Digest;
use crate::reference::InvalidName;

/// An error of the image store or of an import into it. Each message names the file and the remedy.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// A file cannot be read or written.
    #[error("{path}: {source}")]
    Io {
        /// Path of the file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The input is not a valid image, or not one that this node supports.
    #[error("{path}: {detail}")]
    Refused {
        /// Path of the layout, tar file, module or directory.
        path: PathBuf,
        /// Description of the problem.
        detail: String,
    },
    /// The image is not from a signed bundle, which this node requires.
    #[error(
        "{path}: this node accepts images of signed bundles only (husk.requireSignedBundles): create one with `husk bundle build` and `husk bundle sign`"
    )]
    NotSigned {
        /// Path of the layout, tar file, module or directory.
        path: PathBuf,
    },
    /// Content in the store has changed since it was imported.
    #[error(
        "{what} of the image in the store is damaged: {detail}; import the image again, or remove it with `husk image rm`"
    )]
    Damaged {
        /// The damaged part, such as `blob sha256:…`.
        what: String,
        /// How the damage was detected.
        detail: String,
    },
    /// The image's modules cannot run on this node.
    #[error(transparent)]
    Image(#[from] ImageError),
    /// The image name is invalid.
    #[error(transparent)]
    Name(#[from] InvalidName),
    /// The image is not in the store.
    #[error("no image `{0}` in the store; list the images with `husk image ls`")]
    Unknown(String),
    /// The image is in use by a pod.
    #[error("image `{0}` is in use by a pod; delete the pod first")]
    InUse(String),
    /// The image is an uploaded module, or an image from a bundle, that a pod, a workload or one of its revisions refers to.
    #[error("image `{0}` belongs to a workload or one of its revisions, and cannot be pulled again; delete that first")]
    Retained(String),
}

impl StoreError {
    pub(crate) fn refused(path: &Path, detail: impl Into<String>) -> Self {
        Self::Refused { path: path.to_path_buf(), detail: detail.into() }
    }

    /// Returns the error for a blob that could not be read. A failing disk is no evidence of damage.
    pub(crate) fn unreadable(blob: Digest, path: &Path, error: &io::Error) -> Self {
        if let Some(errno) = os_cause(error).filter(|_| Shortage::from_error(error).is_some()) {
            return io_error_at(path)(errno.into());
        }
        if !is_disk_fault(error) {
            return Self::damaged(blob, error.to_string());
        }
        io_error_at(path)(io::Error::other(format!(
            "{error}; if this lasts, check the disk and import the image again"
        )))
    }

    pub(crate) fn damaged(blob: Digest, detail: impl Into<String>) -> Self {
        Self::Damaged { what: format!("blob {blob}"), detail: detail.into() }
    }
}

/// Returns a closure that attaches `path` to an I/O error.
pub(crate) fn io_error_at(path: &Path) -> impl FnOnce(io::Error) -> StoreError {
    move |source| StoreError::Io { path: path.to_path_buf(), source }
}

/// Returns whether the error was caused by a full disk or an exceeded quota.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
