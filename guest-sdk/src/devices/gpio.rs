//! Pins.

use core::fmt;
use core::time::Duration;

use embedded_hal::digital::{Error, ErrorKind, ErrorType, InputPin, OutputPin, PinState, StatefulOutputPin};

use super::OpenError;
use crate::sys::devices as sys;

const DOMAIN: &str = "gpio";

/// A change of a pin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Edge {
    /// It became high.
    Rising,
    /// It became low.
    Falling,
}

/// Why something can't be done with a pin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PinError {
    /// Changes of this pin can't be seen: what it is connected to raises no interrupts.
    NoEdges,
    /// Another instance of this container watches it.
    AlreadyWatched,
    /// The hardware fails.
    Other,
}

impl fmt::Display for PinError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoEdges => "changes of this pin can't be waited for: its chip raises no interrupts for it",
            Self::AlreadyWatched => "somebody else of this container waits for changes of this pin",
            Self::Other => "the pin fails",
        })
    }
}

impl core::error::Error for PinError {}

impl Error for PinError {
    fn kind(&self) -> ErrorKind {
        ErrorKind::Other
    }
}

/// A pin that is driven.
#[derive(Debug)]
pub struct Output(sys::Output);

impl Output {
    /// Opens a pin that the container claims.
    ///
    /// # Errors
    /// It doesn't claim it, or it is an input.
    pub fn open(name: &str) -> Result<Self, OpenError> {
        sys::Output::open(name).map(Self).map_err(|why| OpenError::new(DOMAIN, name, why))
    }
}

impl ErrorType for Output {
    type Error = PinError;
}

impl OutputPin for Output {
    fn set_low(&mut self) -> Result<(), PinError> {
        self.0.set(false)
    }

    fn set_high(&mut self) -> Result<(), PinError> {
        self.0.set(true)
    }

    fn set_state(&mut self, state: PinState) -> Result<(), PinError> {
        self.0.set(state == PinState::High)
    }
}

impl StatefulOutputPin for Output {
    fn is_set_high(&mut self) -> Result<bool, PinError> {
        self.0.get()
    }

    fn is_set_low(&mut self) -> Result<bool, PinError> {
        Ok(!self.0.get()?)
    }
}

/// A pin that is looked at.
#[derive(Debug)]
pub struct Input(sys::Input);

impl Input {
    /// Opens a pin that the container claims.
    ///
    /// # Errors
    /// It doesn't claim it, or it is an output.
    pub fn open(name: &str) -> Result<Self, OpenError> {
        sys::Input::open(name).map(Self).map_err(|why| OpenError::new(DOMAIN, name, why))
    }

    /// Sleeps until the pin changes, or until `timeout` is over. What changed since the first call, and wasn't taken, is answered at
    /// once; sixteen changes and more are kept.
    ///
    /// # Errors
    /// Changes can't be seen, or the hardware fails.
    pub fn wait_for_edge(&mut self, timeout: Option<Duration>) -> Result<Option<Edge>, PinError> {
        self.0.edge(timeout)
    }
}

impl ErrorType for Input {
    type Error = PinError;
}

impl InputPin for Input {
    fn is_high(&mut self) -> Result<bool, PinError> {
        self.0.get()
    }

    fn is_low(&mut self) -> Result<bool, PinError> {
        Ok(!self.0.get()?)
    }
}
