//! Access to the node's peripherals (GPIO, I2C, SPI, PWM, ADC, serial ports and CAN) through the traits of
//! embedded-hal 1.0, embedded-io 0.6 and 0.7, and embedded-can 0.4. The module [`asynch`] has the types for async
//! drivers.
//!
//! A container claims a peripheral as an extended resource in the pod spec, and opens it by the part of the resource
//! name after the slash:
//!
//! ```yaml
//! resources:
//!   limits:
//!     gpio.husk.dev/relay-1: 1
//!     i2c.husk.dev/bus0: 1
//! ```
//!
//! | Peripheral | Type | Traits |
//! |---|---|---|
//! | digital output pin | [`Output`] | `OutputPin`, `StatefulOutputPin` |
//! | digital input pin | [`Input`] | `InputPin`; see also [`Input::wait_for_edge`] |
//! | open-drain pin | [`OpenDrain`] | `OutputPin`, `StatefulOutputPin`, `InputPin` |
//! | I2C bus | [`I2c`] | `I2c` |
//! | SPI device | [`Spi`] | `SpiDevice` |
//! | SPI bus | [`RawSpi`] | `SpiBus` |
//! | PWM output | [`Pwm`] | `SetDutyCycle` |
//! | ADC channel | [`Adc`] | none (embedded-hal 1.0 has no ADC trait) |
//! | serial port | [`Serial`] | [`std::io::Read`] and [`std::io::Write`] |
//! | serial port | [`Uart`] | `Read`, `ReadReady` and `Write` of embedded-io |
//! | CAN bus | [`Can`] | `blocking::Can` and `nb::Can` of embedded-can |
//! | delays | [`Delay`] | `DelayNs` |
//!
//! Driver crates from crates.io accept these types like those of any other HAL:
//!
//! ```no_run
//! use embedded_hal::digital::OutputPin;
//! use embedded_hal::i2c::I2c as _;
//! use husk_guest::devices::{I2c, Output};
//!
//! let mut bus = I2c::open("bus0").expect("the container claims i2c.husk.dev/bus0");
//! let mut relay = Output::open("relay-1").expect("the container claims gpio.husk.dev/relay-1");
//!
//! // Reads the temperature register of an LM75 sensor.
//! let mut register = [0; 2];
//! bus.write_read(0x48, &[0], &mut register).expect("the sensor responds");
//! let celsius = f32::from(i16::from_be_bytes(register)) / 256.0;
//! relay.set_state((celsius > 30.0).into()).expect("the relay switches");
//! ```
//!
//! Pin levels are logical: high means active and low means inactive, and the node's configuration maps them to
//! electrical levels. A container has exclusive use of the peripherals that it claims. When it exits, for any reason,
//! the node returns them to their safe state.
//!
//! In native builds, [`native`] provides mock peripherals for a guest's unit tests.
//!
//! # Timing
//!
//! Each operation is a call to the node, which can suspend the guest between any two calls. On Linux, a pin operation
//! takes tens of microseconds, and a [`Delay`] lasts that much longer than requested. Both sometimes take milliseconds.
//! Drivers that time pulses in microseconds therefore compile, but fail or return wrong values:
//!
//! | Protocol | Alternative |
//! |---|---|
//! | DHT11, DHT22 | An I2C sensor, such as the SHT31 |
//! | HX711 | Linux's IIO driver `hx711`, read through [`Adc`] |
//! | 1-Wire | A bus master on I2C, such as the DS2482 |
//! | WS2812 | A driver that prerenders the frame, and writes it with one call of [`RawSpi`] |
//! | Other timed pulses on a GPIO pin | A microcontroller with its own firmware, on a serial port |

mod adc;
pub mod asynch;
mod can;
pub(crate) mod can_frame;
mod delay;
mod gpio;
mod i2c;
mod open_drain;
#[cfg(not(target_os = "none"))]
mod poll;
mod pwm;
mod raw_spi;
mod serial;
mod spi;
mod uart;

#[cfg(not(target_family = "wasm"))]
#[path = "sys/native.rs"]
pub mod native;
#[cfg(all(target_os = "wasi", target_env = "p2"))]
#[path = "sys/component.rs"]
mod sys;
#[cfg(all(target_family = "wasm", not(target_env = "p2")))]
#[path = "sys/core_module.rs"]
mod sys;

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

#[cfg(not(target_family = "wasm"))]
use self::native as sys;

pub use self::adc::{Adc, AdcError, Sample};
pub use self::can::{Can, CanError};
pub use self::can_frame::{CanFilter, CanFrame, CanFrameKind};
pub use self::delay::Delay;
pub use self::gpio::{Edge, Input, Output, PinError};
pub use self::i2c::{I2c, I2cError};
pub use self::open_drain::{OpenDrain, OpenDrainError};
#[cfg(all(target_os = "wasi", target_env = "p2"))]
pub use self::poll::Subscription;
pub use self::pwm::{Pwm, PwmError};
pub use self::raw_spi::RawSpi;
pub use self::serial::{Serial, SerialError};
pub use self::spi::{Spi, SpiError};
pub use self::uart::Uart;

/// Error returned when a peripheral cannot be opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenError {
    /// Full resource name of the peripheral, such as `gpio.husk.dev/relay-1`.
    pub resource: String,
    /// Cause of the failure.
    pub why: OpenErrorKind,
}

/// The reason why a peripheral cannot be opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenErrorKind {
    /// The container does not claim the peripheral in `resources.limits`.
    NotClaimed,
    /// The pin was opened as an output but the node configures it as an input, or vice versa.
    WrongDirection,
}

impl OpenError {
    pub(crate) fn new(domain: &str, name: &str, why: OpenErrorKind) -> Self {
        Self { resource: format!("{domain}.husk.dev/{name}"), why }
    }
}

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { resource, why } = self;
        match why {
            OpenErrorKind::NotClaimed => {
                write!(f, "{resource}: the container doesn't claim it; add it to resources.limits")
            }
            OpenErrorKind::WrongDirection => {
                write!(f, "{resource}: wrong pin direction; check `direction` in the node's configuration")
            }
        }
    }
}

impl core::error::Error for OpenError {}

/// Returns the full resource names of the peripherals that this container claims, such as `gpio.husk.dev/relay-1`.
pub fn names() -> Vec<String> {
    sys::names()
}
