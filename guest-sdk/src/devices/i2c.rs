//! Buses of I2C.

use core::fmt;

use embedded_hal::i2c::{Error, ErrorKind, ErrorType, NoAcknowledgeSource, Operation};

use super::OpenError;
use crate::sys::devices as sys;

const DOMAIN: &str = "i2c";

/// Why a transfer failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum I2cError {
    /// What embedded-hal has a name for.
    Kind(ErrorKind),
    /// The node doesn't let the container talk to that address.
    NotAllowed,
    /// More than 42 reads and writes, or 8192 bytes in one of them.
    TooLong,
}

impl fmt::Display for I2cError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kind(ErrorKind::NoAcknowledge(NoAcknowledgeSource::Address)) => {
                f.write_str("nobody answers at that address")
            }
            Self::Kind(kind) => kind.fmt(f),
            Self::NotAllowed => f.write_str("the node has this address for somebody else"),
            Self::TooLong => f.write_str("more than 42 reads and writes, or 8192 bytes in one of them"),
        }
    }
}

impl core::error::Error for I2cError {}

impl Error for I2cError {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::Kind(kind) => *kind,
            Self::NotAllowed | Self::TooLong => ErrorKind::Other,
        }
    }
}

/// A bus.
#[derive(Debug)]
pub struct I2c(sys::Bus);

impl I2c {
    /// Opens a bus that the container claims.
    ///
    /// # Errors
    /// It doesn't claim it.
    pub fn open(name: &str) -> Result<Self, OpenError> {
        sys::Bus::open(name).map(Self).map_err(|why| OpenError::new(DOMAIN, name, why))
    }
}

impl ErrorType for I2c {
    type Error = I2cError;
}

impl embedded_hal::i2c::I2c for I2c {
    fn transaction(&mut self, address: u8, operations: &mut [Operation<'_>]) -> Result<(), I2cError> {
        self.0.transaction(address, operations)
    }
}
