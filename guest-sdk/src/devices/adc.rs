//! Inputs that measure.

use core::fmt;

use super::OpenError;
use crate::sys::devices as sys;

const DOMAIN: &str = "adc";

/// One value.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Sample {
    /// As the converter says it.
    pub raw: i32,
    /// With the node's scale: millivolts, thousandths of a degree, what the channel measures.
    pub scaled: f64,
}

/// There is no value: the hardware fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AdcError;

impl fmt::Display for AdcError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the converter fails")
    }
}

impl core::error::Error for AdcError {}

/// An input that measures.
#[derive(Debug)]
pub struct Adc(sys::Converter);

impl Adc {
    /// Opens a channel that the container claims.
    ///
    /// # Errors
    /// It doesn't claim it.
    pub fn open(name: &str) -> Result<Self, OpenError> {
        sys::Converter::open(name).map(Self).map_err(|why| OpenError::new(DOMAIN, name, why))
    }

    /// Measures now.
    ///
    /// # Errors
    /// The hardware fails.
    pub fn read(&mut self) -> Result<Sample, AdcError> {
        self.0.read()
    }
}
