//! The capabilities of each chip, as far as its firmware supports them.

use std::ops::RangeInclusive;

use anyhow::{Context as _, Result, bail};
use husk_mcu_wire::pin_marker;

pub(super) struct Chip {
    pub(super) name: &'static str,
    pub(super) marker: &'static [u8],
    /// The prefix of each port's pins, and their number.
    ports: &'static [(&'static str, u8)],
    /// Pins that cannot be declared, with their use.
    reserved: &'static [(&'static [u8], &'static str)],
    /// The pin of each ADC channel, and the ADC's full scale in millivolts.
    pub(super) analog: &'static [u8],
    pub(super) full_scale: u16,
    pub(super) uarts: &'static [Uart],
    /// The combinations of data bits, parity and stop bits, such as `8N1`. An empty list stands for all.
    pub(super) formats: &'static [&'static str],
}

pub(super) struct Uart {
    pub(super) unit: u8,
    /// The pins that can send and receive. An empty list stands for all.
    pub(super) tx: &'static [u8],
    pub(super) rx: &'static [u8],
    pub(super) baud_rates: RangeInclusive<u32>,
}

/// The firmware takes an interrupt for each byte.
const MAX_BAUD_RATE: u32 = 250_000;
const STM32_FORMATS: &[&str] = &["8N1", "8N2", "8E1", "8E2", "8O1", "8O2", "7E1", "7E2", "7O1", "7O2"];

const SIMULATED: Chip = Chip {
    name: "",
    marker: &[],
    ports: &[("", 22)],
    reserved: &[],
    analog: &[18, 19, 20, 21],
    full_scale: 3300,
    uarts: &[Uart { unit: 2, tx: &[16], rx: &[17], baud_rates: 1200..=MAX_BAUD_RATE }],
    formats: &["8N1"],
};

pub(super) static CHIPS: [Chip; 7] = [
    Chip { name: "mps2-an500", marker: pin_marker!("mps2-an500"), ..SIMULATED },
    Chip { name: "mps2-an505", marker: pin_marker!("mps2-an505"), ..SIMULATED },
    Chip { name: "netduinoplus2", marker: pin_marker!("netduinoplus2"), formats: STM32_FORMATS, ..SIMULATED },
    Chip { name: "virt-riscv32", marker: pin_marker!("virt-riscv32"), uarts: &[], ..SIMULATED },
    Chip {
        name: "nrf52840",
        marker: pin_marker!("nrf52840"),
        ports: &[("P0.", 32), ("P1.", 16)],
        reserved: &[(&[0, 1], "the crystal"), (&[6, 8], "the console"), (&[9, 10], "NFC"), (&[18], "the reset")],
        analog: &[2, 3, 4, 5, 28, 29, 30, 31],
        full_scale: 3600,
        uarts: &[Uart { unit: 1, tx: &[], rx: &[], baud_rates: 1200..=MAX_BAUD_RATE }],
        formats: &["8N1", "8N2", "8E1", "8E2"],
    },
    Chip {
        name: "rp2350",
        marker: pin_marker!("rp2350"),
        ports: &[("GP", 30)],
        reserved: &[(&[0, 1], "the console")],
        analog: &[26, 27, 28, 29],
        full_scale: 3300,
        uarts: &[Uart {
            unit: 1,
            tx: &[4, 6, 8, 10, 20, 22, 24, 26],
            rx: &[5, 7, 9, 11, 21, 23, 25, 27],
            baud_rates: 300..=MAX_BAUD_RATE,
        }],
        formats: &[],
    },
    Chip {
        name: "stm32f405",
        marker: pin_marker!("stm32f405"),
        ports: &[("PA", 16), ("PB", 16), ("PC", 16)],
        reserved: &[(&[13, 14], "the debugger"), (&[18], "the power of the pin header"), (&[38, 39], "the console")],
        analog: &[0, 1, 2, 3, 4, 5, 6, 7, 16, 17, 32, 33, 34, 35, 36, 37],
        full_scale: 3300,
        uarts: &[
            // Its clock is twice as fast, and the divider has 16 bits.
            Uart { unit: 1, tx: &[9, 22], rx: &[10, 23], baud_rates: 2400..=MAX_BAUD_RATE },
            Uart { unit: 2, tx: &[2], rx: &[3], baud_rates: 1200..=MAX_BAUD_RATE },
            Uart { unit: 3, tx: &[26, 42], rx: &[27, 43], baud_rates: 1200..=MAX_BAUD_RATE },
            Uart { unit: 4, tx: &[0, 42], rx: &[1, 43], baud_rates: 1200..=MAX_BAUD_RATE },
        ],
        formats: STM32_FORMATS,
    },
];

impl Chip {
    /// Returns the number of a pin that may be declared. On a chip with one port, the prefix is optional.
    pub(super) fn pin(&self, name: &str) -> Result<u8> {
        let is_named = |(prefix, number): (&str, u8)| {
            let digits = name.strip_prefix(prefix).or((self.ports.len() == 1).then_some(name));
            digits.is_some_and(|digits| digits.parse::<u8>() == Ok(number))
        };
        let pin = self.pins().position(is_named).with_context(|| {
            let ports = self.ports.iter().map(|(prefix, count)| format!("{prefix}0 to {prefix}{}", count - 1));
            format!("{} has no pin {name}; use {}", self.name, Vec::from_iter(ports).join(", "))
        })? as u8;

        match self.reserved.iter().find(|(pins, _)| pins.contains(&pin)) {
            Some((_, purpose)) => bail!("{name} is reserved for {purpose}; use another pin"),
            None => Ok(pin),
        }
    }

    /// Returns the names of pins, for a message.
    pub(super) fn names(&self, pins: &[u8]) -> String {
        let found = pins.iter().filter_map(|pin| self.pins().nth(usize::from(*pin)));
        Vec::from_iter(found.map(|(prefix, number)| format!("{prefix}{number}"))).join(", ")
    }

    fn pins(&self) -> impl Iterator<Item = (&'static str, u8)> {
        self.ports.iter().flat_map(|&(prefix, count)| (0..count).map(move |number| (prefix, number)))
    }
}
