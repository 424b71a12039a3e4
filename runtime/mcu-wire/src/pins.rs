//! The pin table: the peripherals that `husk board image --devices` has assigned to a chip's pins.
//!
//! ```text
//! for each device its length in one byte and its fields | 0 | model | length of all that, 16 bits | marker of the chip
//! ```
//!
//! The table ends where the [`Identity`] starts, in a sector that no update writes.
//!
//! A claim is a position in the list of peripherals, so code must run only on a board with the list that it was encoded for.
//! The *model* ensures that: it is the board's name, followed by [`SEPARATOR`] and the name of each peripheral unless they are
//! the default ones. It replaces the name in manifests and summaries, which versions without pin tables then reject.

use alloc::vec::Vec;

use crate::Board;
use crate::node::Identity;

/// The character before each peripheral of a model.
pub const SEPARATOR: char = '+';
/// Maximum number of peripherals of a board.
pub const MAX_DEVICES: usize = 32;
/// The number that stands for an omitted pin.
pub const NO_PIN: u8 = 0xff;

/// Expands to the marker of a chip, which ends its pin tables. A firmware that reads them contains it too. The digit is the
/// version of the format.
#[macro_export]
macro_rules! pin_marker {
    ($chip:literal) => {
        concat!("HUSKPINS1:", $chip, ";").as_bytes()
    };
}

/// A function of `husk:devices` for a bus that only a pin table can declare.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BusCall {
    /// `spi_transaction`.
    SpiTransaction,
    /// `adc_read`.
    AdcRead,
    /// `serial_read`.
    SerialRead,
    /// `serial_write`.
    SerialWrite,
}

impl BusCall {
    /// Returns the function for an import, and its type as in [`CALLS`](crate::call::CALLS).
    pub fn named(module: &str, name: &str) -> Option<(Self, &'static str)> {
        let call = match name {
            "spi_transaction" => (Self::SpiTransaction, "iii:i"),
            "adc_read" => (Self::AdcRead, "ii:i"),
            "serial_read" => (Self::SerialRead, "iiiI:i"),
            "serial_write" => (Self::SerialWrite, "iii:i"),
            _ => return None,
        };
        (module == "husk:devices").then_some(call)
    }
}

/// The internal resistor of an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bias {
    /// No resistor.
    Disabled,
    /// A resistor to the supply.
    PullUp,
    /// A resistor to ground.
    PullDown,
}

/// The parity bit of a serial port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parity {
    /// No parity bit.
    None,
    /// Even parity.
    Even,
    /// Odd parity.
    Odd,
}

/// A device on an SPI bus. `mosi` or `miso` may be [`NO_PIN`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Spi {
    /// The pin of the clock.
    pub sck: u8,
    /// The pin of the data to the device.
    pub mosi: u8,
    /// The pin of the data from the device.
    pub miso: u8,
    /// The pin that selects the device.
    pub cs: u8,
    /// The polarity and the phase of the clock, from 0 to 3.
    pub mode: u8,
    /// Whether the least significant bit is sent first.
    pub is_lsb_first: bool,
    /// Time between two edges of the clock, in microseconds.
    pub half_period_micros: u8,
}

/// A serial port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Serial {
    /// The pin that transmits.
    pub tx: u8,
    /// The pin that receives.
    pub rx: u8,
    /// The number of the UART in the chip's manual.
    pub unit: u8,
    /// Number of data bits in a character.
    pub data_bits: u8,
    /// The parity bit.
    pub parity: Parity,
    /// Number of stop bits.
    pub stop_bits: u8,
    /// The rate in bits per second.
    pub baud_rate: u32,
}

/// A peripheral. Pins are numbered consecutively across the chip's ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Device<'a> {
    /// A digital output.
    Output {
        /// The pin.
        pin: u8,
        /// Whether the low level is the active one.
        is_active_low: bool,
        /// Whether its safe state is the active one.
        is_safe_active: bool,
    },
    /// A digital input.
    Input {
        /// The pin.
        pin: u8,
        /// Whether the low level is the active one.
        is_active_low: bool,
        /// Its internal resistor.
        bias: Bias,
    },
    /// An I2C bus.
    I2c {
        /// The pin of the clock.
        scl: u8,
        /// The pin of the data.
        sda: u8,
        /// The addresses that guests may use. An empty list allows all.
        addresses: &'a [u8],
    },
    /// A device on an SPI bus.
    Spi(Spi),
    /// A channel of the ADC.
    Adc {
        /// The pin.
        pin: u8,
        /// The number of the channel in the chip's manual.
        channel: u8,
        /// The full scale in millivolts.
        full_scale: u16,
    },
    /// A serial port.
    Serial(Serial),
}

impl<'a> Device<'a> {
    /// Returns one of the default peripherals, from the pins of `led`, `button`, and the clock and data of `bus0`.
    pub fn standard(index: usize, [led, button, scl, sda]: [u8; 4]) -> Option<Self> {
        match index {
            0 => Some(Self::Output { pin: led, is_active_low: false, is_safe_active: false }),
            1 => Some(Self::Input { pin: button, is_active_low: false, bias: Bias::PullDown }),
            2 => Some(Self::I2c { scl, sda, addresses: &[] }),
            _ => None,
        }
    }

    /// Returns the `husk_device_kind` of `husk-devices.h`, which is also the first byte of an entry.
    pub fn kind(&self) -> u8 {
        match self {
            Self::Output { .. } => 0,
            Self::Input { .. } => 1,
            Self::I2c { .. } => 2,
            Self::Spi(_) => 3,
            Self::Adc { .. } => 5,
            Self::Serial(_) => 6,
        }
    }

    fn read(entry: &'a [u8]) -> Option<Self> {
        Some(match *entry {
            [0, pin, low, safe] => Self::Output { pin, is_active_low: low != 0, is_safe_active: safe != 0 },
            [1, pin, low, bias] => {
                let bias = *[Bias::Disabled, Bias::PullUp, Bias::PullDown].get(usize::from(bias))?;
                Self::Input { pin, is_active_low: low != 0, bias }
            }
            [2, scl, sda, ref addresses @ ..] => Self::I2c { scl, sda, addresses },
            [3, sck, mosi, miso, cs, mode, order, half_period_micros] => {
                Self::Spi(Spi { sck, mosi, miso, cs, mode, is_lsb_first: order != 0, half_period_micros })
            }
            [5, pin, channel, low, high] => Self::Adc { pin, channel, full_scale: u16::from_le_bytes([low, high]) },
            [6, tx, rx, unit, data_bits, parity, stop_bits, ref rate @ ..] => {
                let parity = *[Parity::None, Parity::Even, Parity::Odd].get(usize::from(parity))?;
                let baud_rate = u32::from_le_bytes(*rate.first_chunk()?);
                Self::Serial(Serial { tx, rx, unit, data_bits, parity, stop_bits, baud_rate })
            }
            _ => return None,
        })
    }

    fn write(&self, table: &mut Vec<u8>) {
        let mut put = |fields: &[u8], rest: &[u8]| {
            table.extend([(1 + fields.len() + rest.len()) as u8, self.kind()]);
            table.extend(fields.iter().chain(rest));
        };

        match *self {
            Self::Output { pin, is_active_low, is_safe_active } => {
                put(&[pin, is_active_low.into(), is_safe_active.into()], &[]);
            }
            Self::Input { pin, is_active_low, bias } => put(&[pin, is_active_low.into(), bias as u8], &[]),
            Self::I2c { scl, sda, addresses } => put(&[scl, sda], addresses),
            Self::Spi(Spi { sck, mosi, miso, cs, mode, is_lsb_first, half_period_micros }) => {
                put(&[sck, mosi, miso, cs, mode, is_lsb_first.into(), half_period_micros], &[]);
            }
            Self::Adc { pin, channel, full_scale } => put(&[pin, channel], &full_scale.to_le_bytes()),
            Self::Serial(Serial { tx, rx, unit, data_bits, parity, stop_bits, baud_rate }) => {
                put(&[tx, rx, unit, data_bits, parity as u8, stop_bits], &baud_rate.to_le_bytes());
            }
        }
    }
}

/// A pin table, which is decoded in place.
#[derive(Clone, Copy, Debug)]
pub struct Table<'a>(&'a [u8]);

impl<'a> Table<'a> {
    /// Returns the flash offset at which a board's table ends.
    pub const fn end(board: &Board) -> usize {
        Identity::range(board).start
    }

    /// Returns the table with which `flash` ends, if there is one.
    pub fn find(flash: &'a [u8], marker: &[u8]) -> Option<Self> {
        let (rest, length) = flash.strip_suffix(marker)?.split_last_chunk()?;
        rest.get(rest.len().checked_sub(u16::from_le_bytes(*length).into())?..).map(Self)
    }

    /// Encodes a table.
    pub fn write(devices: &[Device<'_>], model: &str, marker: &[u8]) -> Vec<u8> {
        let mut table = Vec::new();
        devices.iter().for_each(|device| device.write(&mut table));
        table.push(0);
        table.extend(model.as_bytes());

        [&table[..], &(table.len() as u16).to_le_bytes(), marker].concat()
    }

    /// Returns the peripheral at a position.
    pub fn device(self, index: usize) -> Option<Device<'a>> {
        Device::read(self.seek(index)?.0)
    }

    /// Returns the model of the board.
    pub fn model(self) -> Option<&'a str> {
        str::from_utf8(self.seek(MAX_DEVICES)?.1).ok()
    }

    /// Returns an entry, or the empty one that ends the list, and the bytes after it.
    fn seek(self, index: usize) -> Option<(&'a [u8], &'a [u8])> {
        let mut parts = (self.0, self.0);
        for _ in 0..index + 1 {
            let (length, rest) = parts.1.split_first()?;
            parts = rest.split_at_checked((*length).into())?;
            if *length == 0 {
                break;
            }
        }
        Some(parts)
    }
}

/// Returns whether a firmware reads the pin tables that end with this marker.
pub fn has_marker(firmware: &[u8], marker: &[u8]) -> bool {
    firmware.windows(marker.len()).any(|bytes| bytes[0] == marker[0] && bytes == marker)
}
