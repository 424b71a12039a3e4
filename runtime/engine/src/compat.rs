//! Deprecated items that programs written against a release still use.

use std::os::fd::OwnedFd;
use std::path::PathBuf;

use husk_core::memory::Reservation;

use crate::instance::start_error::StartFailure;
use crate::{ClaimError, Container, Exec, Hardware, ImageError, Mount, Peripheral, Pod, StartError};

const TRANSIENT: &str = "TransientShortage";

#[cfg(feature = "cross")]
#[doc(hidden)]
#[deprecated(note = "use `cross_compile`, which returns a typed error")]
pub fn compile_for(target: crate::Target, metering: crate::Metering, module: &[u8]) -> Result<Vec<u8>, String> {
    crate::cross_compile(target, metering, module).map_err(|error| error.to_string())
}

#[doc(hidden)]
#[deprecated(note = "renamed to `Peripheral`")]
pub type Device = crate::Peripheral;

#[doc(hidden)]
#[deprecated(note = "renamed to `PeripheralKind`")]
pub use crate::PeripheralKind as DeviceKind;

#[cfg(feature = "compile")]
#[doc(hidden)]
#[deprecated(note = "renamed to `run_compile_worker`")]
pub use crate::run_compile_worker as compile_as_told;

impl Peripheral {
    #[doc(hidden)]
    #[deprecated(note = "use `probe`, which returns a typed error")]
    pub fn check(&self) -> Result<(), String> {
        self.probe().map_err(|error| error.to_string())
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `with_probe`")]
    pub fn with_look(
        kind: crate::PeripheralKind,
        label: &str,
        open: impl Fn() -> Result<Hardware, String> + Send + Sync + 'static,
        probe: impl Fn() -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        Self::with_probe(kind, label, open, probe)
    }
}

impl Pod {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `reserve_memory`")]
    pub fn keep_memory(&self, reservation: Reservation) {
        self.reserve_memory(reservation)
    }
}

impl Mount {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `from_fd`")]
    pub fn of(open: OwnedFd, guest: impl Into<String>, read_only: bool) -> Self {
        Self::from_fd(open, guest, read_only)
    }
}

impl StartError {
    #[doc(hidden)]
    #[deprecated(note = "only for the errors of `Container::try_exec`")]
    pub fn is_transient(&self) -> bool {
        self.reason == TRANSIENT
    }
}

impl From<ImageError> for StartError {
    fn from(error: ImageError) -> Self {
        StartFailure::from(error).into()
    }
}

impl From<ClaimError> for StartError {
    fn from(error: ClaimError) -> Self {
        StartFailure::from(error).into()
    }
}

impl Container {
    #[doc(hidden)]
    #[deprecated(note = "use `exec`")]
    pub async fn try_exec(&self, command: &[String]) -> Result<Exec, StartError> {
        self.start_exec(command).await.map_err(|failure| match failure {
            StartFailure::Transient(message) => StartError { reason: TRANSIENT, message },
            other => other.into(),
        })
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `termination_message`")]
    pub fn last_words(&self) -> &[u8] {
        self.termination_message()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `scratch_dirs`")]
    pub fn folders(&self) -> &[PathBuf] {
        self.scratch_dirs()
    }
}

impl ImageError {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_compile_error`")]
    pub fn is_of_compiler(&self) -> bool {
        self.is_compile_error()
    }
}
