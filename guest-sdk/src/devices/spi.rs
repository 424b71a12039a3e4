//! Devices on buses of SPI.

use core::fmt;

use embedded_hal::spi::{Error, ErrorKind, ErrorType, Operation, SpiDevice};

use super::OpenError;
use crate::sys::devices as sys;

const DOMAIN: &str = "spi";

/// Why a transfer failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpiError {
    /// What embedded-hal has a name for.
    Kind(ErrorKind),
    /// More than 64 operations, 64 KiB, or a second of delays.
    TooLong,
}

impl fmt::Display for SpiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kind(kind) => kind.fmt(f),
            Self::TooLong => f.write_str("more than 64 operations, 64 KiB, or a second of delays"),
        }
    }
}

impl core::error::Error for SpiError {}

impl Error for SpiError {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::Kind(kind) => *kind,
            Self::TooLong => ErrorKind::Other,
        }
    }
}

/// A device with a chip select of its own. Speed and mode are the node's to say.
#[derive(Debug)]
pub struct Spi(sys::Selected);

impl Spi {
    /// Opens a device that the container claims.
    ///
    /// # Errors
    /// It doesn't claim it.
    pub fn open(name: &str) -> Result<Self, OpenError> {
        sys::Selected::open(name).map(Self).map_err(|why| OpenError::new(DOMAIN, name, why))
    }
}

impl ErrorType for Spi {
    type Error = SpiError;
}

impl SpiDevice for Spi {
    fn transaction(&mut self, operations: &mut [Operation<'_, u8>]) -> Result<(), SpiError> {
        self.0.transaction(operations)
    }
}
