//! Serial ports.

use core::fmt;
use core::time::Duration;
#[cfg(not(target_os = "none"))]
use std::io;

use super::OpenError;
use crate::sys::devices as sys;

const DOMAIN: &str = "serial";

/// Error returned by reads and writes on a serial port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SerialError {
    /// The peer has disconnected, or the port has been removed.
    Closed,
    /// A hardware error occurred.
    Other,
}

impl fmt::Display for SerialError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Closed => "serial port closed",
            Self::Other => "serial port failed",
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

/// A serial port. The baud rate and framing are set in the node's configuration.
#[derive(Debug)]
pub struct Serial(sys::Port);

impl Serial {
    /// Opens the port that the container claims as `serial.husk.dev/<name>`.
    ///
    /// # Errors
    /// Fails if the container does not claim the port.
    pub fn open(name: &str) -> Result<Self, OpenError> {
        sys::Port::open(name).map(Self).map_err(|why| OpenError::new(DOMAIN, name, why))
    }

    /// Blocks until data is available, reads it into `buffer` and returns the number of bytes read. Returns 0 if
    /// `timeout` expires first. A `timeout` of `None` waits indefinitely.
    ///
    /// # Errors
    /// Fails if the port is closed, or on a hardware error.
    pub fn read_for(&mut self, buffer: &mut [u8], timeout: Option<Duration>) -> Result<usize, SerialError> {
        self.0.read(buffer, timeout)
    }

    /// Writes all of `bytes` to the port.
    ///
    /// # Errors
    /// Fails if the port is closed, or on a hardware error.
    pub fn send(&mut self, bytes: &[u8]) -> Result<(), SerialError> {
        self.0.write(bytes)
    }
}

#[cfg(not(target_os = "none"))]
impl io::Read for Serial {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.0.read(buffer, None) {
            // `io::Read` reports end of stream as `Ok(0)`.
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
