//! Pins, buses and converters of the device that the node runs on, as embedded-hal 1.0 has them.
//!
//! A container uses what its pod claims for it, by the part of the name behind the slash:
//!
//! ```yaml
//! resources:
//!   limits:
//!     gpio.husk.dev/relay-1: 1
//!     i2c.husk.dev/bus0: 1
//! ```
//!
//! | device | type | implements |
//! |---|---|---|
//! | a pin that is driven | [`Output`] | `OutputPin`, `StatefulOutputPin` |
//! | a pin that is looked at | [`Input`] | `InputPin`; [`Input::wait_for_edge`] |
//! | a bus of I2C | [`I2c`] | `I2c` |
//! | a device on a bus of SPI | [`Spi`] | `SpiDevice` |
//! | an output that is on for a part of the time | [`Pwm`] | `SetDutyCycle` |
//! | an input that measures | [`Adc`] | none: embedded-hal 1.0 has none |
//! | a serial port | [`Serial`] | [`std::io::Read`] and [`std::io::Write`] |
//! | time | [`Delay`] | `DelayNs` |
//!
//! A driver from the registry takes them as it would take those of a board:
//!
//! ```ignore
//! let bus = husk_guest::devices::I2c::open("bus0")?;
//! let mut sensor = lm75::Lm75::new(bus, lm75::Address::default());
//! let celsius = sensor.read_temperature()?;
//! ```
//!
//! High is active and low is inactive: what that means for the line is the node's to say. Nobody has a device at the same time as its
//! container, and when that has ended, however it did, the node brings the device into its safe state.
//!
//! On the host, for a guest's own tests, [`native`] stands in for a node.

mod adc;
mod delay;
mod gpio;
mod i2c;
mod pwm;
mod serial;
mod spi;

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use crate::sys::devices as sys;

pub use self::adc::{Adc, AdcError, Sample};
pub use self::delay::Delay;
pub use self::gpio::{Edge, Input, Output, PinError};
pub use self::i2c::{I2c, I2cError};
pub use self::pwm::{Pwm, PwmError};
pub use self::serial::{Serial, SerialError};
pub use self::spi::{Spi, SpiError};
#[cfg(not(target_family = "wasm"))]
pub use crate::sys::devices as native;

/// A device can't be opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenError {
    /// What it is called, as in `gpio.husk.dev/relay-1`.
    pub resource: String,
    /// Why not.
    pub why: Refusal,
}

/// Why a device can't be opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The container doesn't claim it.
    NotClaimed,
    /// The node has it as an input, and an output is asked for, or the other way round.
    WrongDirection,
}

impl OpenError {
    pub(crate) fn new(domain: &str, name: &str, why: Refusal) -> Self {
        Self { resource: format!("{domain}.husk.dev/{name}"), why }
    }
}

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { resource, why } = self;
        match why {
            Refusal::NotClaimed => {
                write!(f, "{resource}: the container doesn't claim it; name it in resources.limits of its pod")
            }
            Refusal::WrongDirection => {
                write!(f, "{resource}: the node has it in the other direction; see `direction` in its configuration")
            }
        }
    }
}

impl core::error::Error for OpenError {}

/// Full names of the devices that this container claims, as in `gpio.husk.dev/relay-1`.
pub fn names() -> Vec<String> {
    sys::names()
}
