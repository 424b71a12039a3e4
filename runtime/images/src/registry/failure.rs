//! Errors from pulling an image.

use std::io;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::task::JoinError;

use crate::StoreError;

/// Error returned when a pull fails. The message names the cause and, where there is one, the remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct PullFailure {
    /// Kind of the failure.
    pub why: PullErrorKind,
    /// Human-readable description.
    pub message: String,
}

/// Kind of a pull failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PullErrorKind {
    /// The registry is unreachable, dropped the connection, or returned a server error. A retry may succeed.
    Away,
    /// The registry requires credentials or rejected them.
    Denied,
    /// The registry does not have the image.
    Unknown,
    /// The content does not match its digest, or is not an image that this node can run.
    Refused,
    /// The disk has too little free space for the image.
    NoRoom,
    /// A local error in the node's store or configuration.
    Node,
}

/// A [`PullFailure`] with the information that decides about the next attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{reported}")]
pub(crate) struct Failure {
    #[serde(flatten)]
    pub(crate) reported: PullFailure,
    #[serde(default)]
    pub(crate) retry: Option<Retry>,
    /// The image, if its complete download turned out to be unusable.
    #[serde(default)]
    pub(crate) unusable: Option<Box<Candidate>>,
}

/// The inputs that decide whether a downloaded image is usable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Candidate {
    pub(super) manifest: crate::Digest,
    pub(super) signed_by: Option<crate::Digest>,
}

/// The reason why a failed request is worth repeating.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Retry {
    /// The connection was established and then cut.
    Cut,
    /// The server sent `Retry-After` with this delay.
    After(Duration),
}

impl Failure {
    /// Returns whether another route or a mirror might not fail in this way.
    #[cfg(feature = "pull")]
    pub(super) fn may_succeed_elsewhere(&self) -> bool {
        !matches!(self.why(), PullErrorKind::NoRoom | PullErrorKind::Node) && self.unusable.is_none()
    }

    pub(crate) fn new(why: PullErrorKind, message: impl Into<String>) -> Self {
        PullFailure::new(why, message).into()
    }

    #[cfg(any(feature = "pull", test))]
    pub(crate) fn with_retry(self, retry: Retry) -> Self {
        Self { retry: Some(retry), ..self }
    }

    #[cfg(feature = "pull")]
    pub(crate) fn why(&self) -> PullErrorKind {
        self.reported.why
    }
}

impl<E: Into<PullFailure>> From<E> for Failure {
    fn from(error: E) -> Self {
        Self { reported: error.into(), retry: None, unusable: None }
    }
}

impl PullFailure {
    pub(crate) fn new(why: PullErrorKind, message: impl Into<String>) -> Self {
        Self { why, message: message.into() }
    }

    /// Converts an I/O error on a local file.
    pub(crate) fn from_io(path: &std::path::Path, error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                let remedy = "`husk image gc --all` removes unused images";
                Self::new(PullErrorKind::NoRoom, format!("the disk is full ({}: {error}); {remedy}", path.display()))
            }
            _ => Self::new(PullErrorKind::Node, format!("{}: {error}", path.display())),
        }
    }
}

impl From<JoinError> for PullFailure {
    fn from(error: JoinError) -> Self {
        Self::new(PullErrorKind::Node, error.to_string())
    }
}

impl From<StoreError> for PullFailure {
    fn from(error: StoreError) -> Self {
        match &error {
            StoreError::Io { path, source } => Self::from_io(path, source),
            StoreError::Damaged { .. } | StoreError::Unknown(_) | StoreError::InUse(_) | StoreError::Retained(_) => {
                Self::new(PullErrorKind::Node, error.to_string())
            }
            StoreError::Refused { .. } | StoreError::NotSigned { .. } | StoreError::Image(_) | StoreError::Name(_) => {
                Self::new(PullErrorKind::Refused, error.to_string())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn full_disk_is_distinguished_from_other_errors() {
        for (kind, why, expected) in [
            (io::ErrorKind::StorageFull, PullErrorKind::NoRoom, "the disk is full (/data/x: "),
            (io::ErrorKind::QuotaExceeded, PullErrorKind::NoRoom, "husk image gc --all"),
            (io::ErrorKind::ReadOnlyFilesystem, PullErrorKind::Node, "/data/x: "),
        ] {
            let io = || io::Error::from(kind);
            for failure in [
                PullFailure::from_io(Path::new("/data/x"), &io()),
                StoreError::Io { path: "/data/x".into(), source: io() }.into(),
            ] {
                assert!(failure.why == why && failure.message.contains(expected), "{failure:?}");
            }
        }
        let refused = PullFailure::from(StoreError::refused(Path::new("a.b/c:1"), "no module"));
        assert_eq!((refused.why, &*refused.message), (PullErrorKind::Refused, "a.b/c:1: no module"));
        assert_eq!(PullFailure::from(StoreError::Unknown("x".into())).why, PullErrorKind::Node);
    }
}
