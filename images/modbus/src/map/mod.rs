//! The register map: the devices to poll, and the meaning of their registers.

mod file;
mod parse;
#[cfg(test)]
pub(crate) mod tests;

use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use mqtt_client::link::Address;

pub(crate) use self::file::MapFile;

pub(crate) type Map = Vec<Rc<Device>>;

#[derive(Debug, PartialEq)]
pub(crate) struct Device {
    pub(crate) name: String,
    pub(crate) endpoint: Endpoint,
    pub(crate) unit: u8,
    pub(crate) timeout: Duration,
    /// Silence on the bus before each request.
    pub(crate) delay: Duration,
    /// Maximum number of unlisted addresses between two registers of one request.
    pub(crate) max_gap: u16,
    /// Maximum number of addresses in one request, in addition to the protocol's limit.
    pub(crate) max_count: u16,
    pub(crate) write_function: WriteFunction,
    pub(crate) registers: Vec<Register>,
}

/// The serial port or TCP server through which a device is reached.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Endpoint {
    Serial(String),
    Tcp(Address),
}

/// The function that writes one coil or one 16-bit register.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum WriteFunction {
    /// Function 5 or 6.
    Single,
    /// Function 15 or 16.
    Multiple,
}

/// A named value, which occupies `count` consecutive addresses.
#[derive(Debug, PartialEq)]
pub(crate) struct Register {
    pub(crate) name: String,
    pub(crate) table: Table,
    pub(crate) address: u16,
    pub(crate) count: u16,
    pub(crate) kind: Kind,
    pub(crate) word_order: Order,
    pub(crate) byte_order: Order,
    pub(crate) scale: f64,
    pub(crate) offset: f64,
    pub(crate) interval: Duration,
    /// The numbers that may be written, or `None` if the register is read-only.
    pub(crate) writable: Option<RangeInclusive<f64>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Table {
    Coil,
    Discrete,
    Holding,
    Input,
}

impl Table {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Coil => "coil",
            Self::Discrete => "discrete",
            Self::Holding => "holding",
            Self::Input => "input",
        }
    }

    pub(crate) fn holds_bits(self) -> bool {
        matches!(self, Self::Coil | Self::Discrete)
    }

    /// Returns the protocol's limit on the addresses in one read.
    pub(crate) fn max_count(self) -> u16 {
        if self.holds_bits() { 2000 } else { 125 }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Kind {
    /// True unless the value is zero.
    Bool,
    /// One bit of a register, where 0 is the least significant.
    Bit(u8),
    Unsigned,
    Signed,
    Float,
    Text,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Order {
    Big,
    Little,
}
