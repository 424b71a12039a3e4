//! Analog-to-digital converter (ADC) channels.

use core::fmt;

use super::OpenError;
use super::sys;

const DOMAIN: &str = "adc";

/// A reading from an ADC channel.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Sample {
    /// Raw value reported by the ADC.
    pub raw: i32,
    /// Value after the scale configured on the node is applied. The unit depends on the channel, for example millivolts
    /// or millidegrees.
    pub scaled: f64,
}

/// Error returned when an ADC read fails because of a hardware error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AdcError;

impl fmt::Display for AdcError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ADC read failed")
    }
}

impl core::error::Error for AdcError {}

/// An ADC channel.
#[derive(Debug)]
pub struct Adc(sys::Converter);

impl Adc {
    /// Opens the channel that the container claims as `adc.husk.dev/<name>`.
    ///
    /// # Errors
    /// Fails if the container does not claim the channel.
    pub fn open(name: &str) -> Result<Self, OpenError> {
        sys::Converter::open(name).map(Self).map_err(|why| OpenError::new(DOMAIN, name, why))
    }

    /// Takes one sample.
    ///
    /// # Errors
    /// Fails on a hardware error.
    pub fn read(&mut self) -> Result<Sample, AdcError> {
        self.0.read()
    }
}
