//! The conversion of errors to a [`StartError`].

use husk_util::internal::Shortage;

use crate::code::image::ImageError;
use crate::error::{RootError, StartError};
use crate::host::fs::MountError;
use crate::host::peripherals::ClaimError;
use crate::limits::owner::OwnerError;

const CREATE_ERROR: &str = "CreateContainerError";
/// The reason for a [`Shortage::Transient`]. The released type cannot get a field for it.
const TRANSIENT: &str = "TransientShortage";

impl StartError {
    pub(crate) fn new(shortage: Option<Shortage>, message: String) -> Self {
        Self { reason: if shortage == Some(Shortage::Transient) { TRANSIENT } else { CREATE_ERROR }, message }
    }

    /// Returns whether [`Container::try_exec`](crate::Container::try_exec) lacked descriptors, memory or threads.
    #[doc(hidden)]
    pub fn is_transient(&self) -> bool {
        self.reason == TRANSIENT
    }

    /// Returns the error with a reason that Kubernetes knows.
    pub(crate) fn into_public(self) -> Self {
        if self.is_transient() { Self::new(None, self.message) } else { self }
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
        Self::new(None, error.to_string())
    }
}

impl From<ClaimError> for StartError {
    fn from(error: ClaimError) -> Self {
        Self::new(None, error.to_string())
    }
}

impl From<OwnerError> for StartError {
    fn from(error: OwnerError) -> Self {
        Self::new(None, error.to_string())
    }
}
