//! The failure to start an instance, and its conversions.

use husk_util::internal::Shortage;

use crate::code::image::ImageError;
use crate::error::{RootError, StartError};
use crate::host::fs::MountError;
use crate::host::peripherals::ClaimError;
use crate::limits::owner::OwnerError;

/// The reason why an instance has not started, with a message. Public functions convert it to a [`StartError`].
#[derive(Debug, thiserror::Error)]
pub enum StartFailure {
    /// The instance cannot be created.
    #[error("{0}")]
    Create(String),
    /// The container cannot run this command.
    #[error("{0}")]
    Exec(String),
    /// The node lacks descriptors, memory or threads.
    #[error("{0}")]
    Transient(String),
}

impl StartFailure {
    pub(crate) fn new(shortage: Option<Shortage>, message: String) -> Self {
        if shortage == Some(Shortage::Transient) { Self::Transient(message) } else { Self::Create(message) }
    }
}

impl From<StartFailure> for StartError {
    fn from(failure: StartFailure) -> Self {
        let reason = if matches!(failure, StartFailure::Exec(_)) { "ExecError" } else { "CreateContainerError" };
        Self { reason, message: failure.to_string() }
    }
}

impl From<ImageError> for StartFailure {
    fn from(error: ImageError) -> Self {
        Self::new(error.shortage(), error.to_string())
    }
}

impl From<MountError> for StartFailure {
    fn from(error: MountError) -> Self {
        Self::new(error.source.chain().find_map(Shortage::from_cause), error.to_string())
    }
}

impl From<RootError> for StartFailure {
    fn from(error: RootError) -> Self {
        Self::Create(error.to_string())
    }
}

impl From<ClaimError> for StartFailure {
    fn from(error: ClaimError) -> Self {
        Self::Create(error.to_string())
    }
}

impl From<OwnerError> for StartFailure {
    fn from(error: OwnerError) -> Self {
        Self::Create(error.to_string())
    }
}
