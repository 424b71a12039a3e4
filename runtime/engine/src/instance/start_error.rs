//! The failure to start an instance, and its conversions.

use husk_util::Shortage;

use crate::code::image::ImageError;
use crate::error::RootError;
use crate::host::fs::MountError;
use crate::host::peripherals::ClaimError;
use crate::limits::owner::OwnerError;

/// The reason why an instance has not started. The message names the file or mount, and the remedy.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The pod's description of the container cannot be resolved.
    #[error("{0}")]
    Config(String),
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

impl StartError {
    /// Returns the reason for the container's waiting state.
    pub fn reason(&self) -> &'static str {
        if matches!(self, Self::Config(_)) { "CreateContainerConfigError" } else { "CreateContainerError" }
    }

    pub(crate) fn new(shortage: Option<Shortage>, message: String) -> Self {
        if shortage == Some(Shortage::Transient) { Self::Transient(message) } else { Self::Create(message) }
    }
}

impl From<ImageError> for StartError {
    fn from(error: ImageError) -> Self {
        Self::new(error.shortage(), error.to_string())
    }
}

impl From<MountError> for StartError {
    fn from(error: MountError) -> Self {
        Self::new(error.source.chain().find_map(Shortage::from_cause), error.to_string())
    }
}

impl From<RootError> for StartError {
    fn from(error: RootError) -> Self {
        Self::Create(error.to_string())
    }
}

impl From<ClaimError> for StartError {
    fn from(error: ClaimError) -> Self {
        Self::Create(error.to_string())
    }
}

impl From<OwnerError> for StartError {
    fn from(error: OwnerError) -> Self {
        Self::Create(error.to_string())
    }
}
