//! Pulse-width modulation (PWM) outputs.

use core::fmt;

use embedded_hal::pwm::{Error, ErrorKind, ErrorType, SetDutyCycle};

use super::OpenError;
use super::sys;

const DOMAIN: &str = "pwm";

/// Error returned when the duty cycle cannot be set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PwmError {
    /// The duty cycle exceeds the channel's maximum.
    OutOfRange,
    /// A hardware error occurred.
    Other,
}

impl fmt::Display for PwmError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::OutOfRange => "duty cycle exceeds the channel's maximum",
            Self::Other => "PWM channel failed",
        })
    }
}

impl core::error::Error for PwmError {}

impl Error for PwmError {
    fn kind(&self) -> ErrorKind {
        ErrorKind::Other
    }
}

/// A PWM output channel.
#[derive(Debug)]
pub struct Pwm {
    channel: sys::Channel,
    max: u16,
}

impl Pwm {
    /// Opens the channel that the container claims as `pwm.husk.dev/<name>`.
    ///
    /// # Errors
    /// Fails if the container does not claim the channel.
    pub fn open(name: &str) -> Result<Self, OpenError> {
        let channel = sys::Channel::open(name).map_err(|why| OpenError::new(DOMAIN, name, why))?;
        // A channel that cannot report its maximum cannot be set either, so the fallback has no effect.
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
