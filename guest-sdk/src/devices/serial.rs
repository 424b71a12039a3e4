//! Serial ports.

use core::fmt;
use core::time::Duration;
#[cfg(not(target_os = "none"))]
use std::io;

use super::OpenError;
use crate::sys::devices as sys;

const DOMAIN: &str = "serial";

/// Why nothing goes in or out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SerialError {
    /// The other end is gone, or the port is.
    Closed,
    /// The hardware fails.
    Other,
}

impl fmt::Display for SerialError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Closed => "the other end is gone",
            Self::Other => "the port fails",
        })
    }
}

impl core::error::Error for SerialError {}

#[cfg(not(target_os = "none"))]
impl From<SerialError> for io::Error {
    fn from(error: SerialError) -> Self {
        match error {
            SerialError::Closed => io::Error::new(io::ErrorKind::BrokenPipe, error),
            SerialError::Other => io::Error::other(error),
        }
    }
}

/// A serial port. Speed and framing are the node's to say.
#[derive(Debug)]
pub struct Serial(sys::Port);

impl Serial {
    /// Opens a port that the container claims.
    ///
    /// # Errors
    /// It doesn't claim it.
    pub fn open(name: &str) -> Result<Self, OpenError> {
        sys::Port::open(name).map(Self).map_err(|why| OpenError::new(DOMAIN, name, why))
    }

    /// Sleeps until bytes have come in, which it takes, or until `timeout` is over: none then.
    ///
    /// # Errors
    /// Nothing comes in any more.
    pub fn read_for(&mut self, buffer: &mut [u8], timeout: Option<Duration>) -> Result<usize, SerialError> {
        self.0.read(buffer, timeout)
    }

    /// Sends all of them.
    ///
    /// # Errors
    /// Nothing goes out any more.
    pub fn send(&mut self, bytes: &[u8]) -> Result<(), SerialError> {
        self.0.write(bytes)
    }
}

#[cfg(not(target_os = "none"))]
impl io::Read for Serial {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.0.read(buffer, None) {
            // The end, as Rust's library has it.
            Err(SerialError::Closed) => Ok(0),
            read => Ok(read?),
        }
    }
}

#[cfg(not(target_os = "none"))]
impl io::Write for Serial {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.send(bytes)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
