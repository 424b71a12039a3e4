//! I2C buses.

use core::fmt;

use embedded_hal::i2c::{Error, ErrorKind, ErrorType, NoAcknowledgeSource, Operation};

use super::OpenError;
use super::sys;

const DOMAIN: &str = "i2c";

/// Error returned by an I2C transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum I2cError {
    /// A bus error, as classified by embedded-hal.
    Kind(ErrorKind),
    /// The node does not allow the container to access the address.
    NotAllowed,
    /// The transaction has more than 42 operations, or an operation is longer than 8192 bytes. A microcontroller
    /// allows 4 operations, and 128 bytes in total.
    TooLong,
}

impl fmt::Display for I2cError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kind(ErrorKind::NoAcknowledge(NoAcknowledgeSource::Address)) => {
                f.write_str("I2C address not acknowledged")
            }
            Self::Kind(kind) => kind.fmt(f),
            Self::NotAllowed => f.write_str("I2C address not allowed for this container"),
            Self::TooLong if cfg!(target_os = "none") => {
                f.write_str("too long; a board allows 4 operations and 128 bytes")
            }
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

/// An I2C bus.
#[derive(Debug)]
pub struct I2c(sys::Bus);

impl I2c {
    /// Opens the bus that the container claims as `i2c.husk.dev/<name>`.
    ///
    /// # Errors
    /// Fails if the container does not claim the bus.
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
