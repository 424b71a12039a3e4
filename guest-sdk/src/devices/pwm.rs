//! Outputs that are on for a part of the time.

use core::fmt;

use embedded_hal::pwm::{Error, ErrorKind, ErrorType, SetDutyCycle};

use super::OpenError;
use crate::sys::devices as sys;

const DOMAIN: &str = "pwm";

/// Why a duty can't be set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PwmError {
    /// It is more than the most.
    OutOfRange,
    /// The hardware fails.
    Other,
}

impl fmt::Display for PwmError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::OutOfRange => "the duty is more than the most that the channel has",
            Self::Other => "the channel fails",
        })
    }
}

impl core::error::Error for PwmError {}

impl Error for PwmError {
    fn kind(&self) -> ErrorKind {
        ErrorKind::Other
    }
}

/// An output that is on for a part of the time.
#[derive(Debug)]
pub struct Pwm {
    channel: sys::Channel,
    max: u16,
}

impl Pwm {
    /// Opens a channel that the container claims.
    ///
    /// # Errors
    /// It doesn't claim it.
    pub fn open(name: &str) -> Result<Self, OpenError> {
        let channel = sys::Channel::open(name).map_err(|why| OpenError::new(DOMAIN, name, why))?;
        // One that can't say it can't be set either.
        let max = channel.max().unwrap_or(u16::MAX);
        Ok(Self { channel, max })
    }
}

impl ErrorType for Pwm {
    type Error = PwmError;
}

impl SetDutyCycle for Pwm {
    fn max_duty_cycle(&self) -> u16 {
        self.max
    }

    fn set_duty_cycle(&mut self, duty: u16) -> Result<(), PwmError> {
        self.channel.set(duty)
    }
}
