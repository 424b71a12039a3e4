//! Decodes and validates `husk.devices`. The prefix of an entry's name selects its fields.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use husk_api::duration::ConfigDuration;
use husk_engine::PeripheralKind;
use serde::de::{Deserializer, Error, MapAccess, Visitor};
use serde::{Deserialize, Serialize};

use super::Peripherals;
use super::can::{CanSettings, Setup};
use super::config::{
    Direction, GpioLine, LineId, NamedPeripherals, PeripheralConfiguration, PinState, SerialPort, baud_rate,
};
use super::line::{FlowControl, LineSettings, Parity};
use super::linux::can::{INTERFACES, can_peripheral, interface_name};
use super::linux::{locate, peripheral_with_settings};
use super::pin::{Bias, Drive, PinSettings};
use super::simulator::{self, Address};

/// All settings of a node's peripherals, by resource name.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(transparent)]
pub struct PeripheralSettings {
    /// The basic settings of all peripherals other than CAN buses. Only these are serialized.
    pub named: NamedPeripherals,
    #[serde(skip)]
    options: Options,
}

/// The settings that [`NamedPeripherals`] lacks. A port or a pin without any has no entry.
#[derive(Clone, Debug, Default, PartialEq)]
struct Options {
    lines: BTreeMap<String, LineSettings>,
    pins: BTreeMap<String, PinSettings>,
    buses: BTreeMap<String, CanSettings>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct PinEntry {
    /// The GPIO chip, as a name such as `gpiochip0` or a path. Required.
    chip: PathBuf,
    /// The line's number on the chip, or its name. Required.
    line: LineId,
    /// Whether the pin is read or driven. Required.
    direction: Direction,
    /// Whether the pin is active when the line is low. Default: `false`.
    #[serde(default)]
    active_low: bool,
    /// State of an output while no container holds it. Default: `inactive`, or released for an open drain.
    safe: Option<PinState>,
    /// An `openDrain` output only pulls the line low, and can also be read as an input. Default: `pushPull`.
    drive: Option<Drive>,
    /// Internal resistor of an input or an open drain. Default: unchanged.
    bias: Option<Bias>,
    /// Time for which a new level of an input must be stable, from `1us` to `10s`. Default: none.
    debounce: Option<ConfigDuration>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct PortEntry {
    /// Path of the port, such as `/dev/ttyUSB0`, or a USB selector, such as `usb:serial=A50285BI`. Required.
    path: PathBuf,
    /// Bits per second. Default: `115200`.
    #[serde(default = "baud_rate")]
    baud_rate: u32,
    /// From 5 to 8. Default: `8`.
    data_bits: Option<u8>,
    /// A byte with a parity error is read as 0. Default: `none`.
    parity: Option<Parity>,
    /// 1 or 2. Default: `1`.
    stop_bits: Option<u8>,
    /// `hardware` uses RTS and CTS, and `software` XON and XOFF. Default: `none`.
    flow_control: Option<FlowControl>,
    /// Whether the kernel switches the transceiver's direction with RTS. Default: unchanged.
    rs485: Option<bool>,
    /// With `rs485`, whether RTS is set while sending, and not while receiving. Default: unchanged.
    rts_on_send: Option<bool>,
    /// With `rs485`, whole milliseconds up to `100ms`. Default: unchanged.
    rts_delay_before_send: Option<ConfigDuration>,
    /// With `rs485`, whole milliseconds up to `100ms`. Default: unchanged.
    rts_delay_after_send: Option<ConfigDuration>,
}

impl PeripheralSettings {
    /// Returns whether any peripheral is a CAN bus.
    pub fn has_can_buses(&self) -> bool {
        !self.options.buses.is_empty()
    }

    /// Checks the constraints that the types cannot express.
    pub fn check(&self) -> Result<(), String> {
        let Options { lines, pins, buses } = &self.options;
        for (name, line) in lines {
            line.check().map_err(invalid(name))?;
        }
        for (position, (name, bus)) in buses.iter().enumerate() {
            bus.check().map_err(invalid(name))?;
            for (other_name, other) in buses.iter().take(position) {
                bus.check_against(other_name, other).map_err(invalid(name))?;
            }
        }
        for (name, pin) in pins {
            if let Some(PeripheralConfiguration::Gpio(line)) = self.named.0.get(name) {
                pin.check(line.direction).map_err(invalid(name))?;
            }
        }
        self.named.check()
    }

    /// Returns whether `other` has the same line settings, bias, debouncing and CAN buses.
    pub fn has_options_of(&self, other: &Self) -> bool {
        self.options == other.options
    }

    /// Returns the peripherals, without opening any.
    pub fn peripherals(&self) -> Peripherals {
        let Options { lines, pins, buses } = &self.options;
        let others = self.named.0.iter().map(|(name, configured)| {
            let line = lines.get(name).copied().unwrap_or_default();
            let pin = pins.get(name).copied().unwrap_or_default();
            peripheral_with_settings(name, configured, line, pin)
        });
        let buses = buses.iter().map(|(name, bus)| match bus.simulator() {
            Some(address) => simulator::can_peripheral(address, name, bus.clone()),
            None => can_peripheral(name, bus.clone()),
        });
        Peripherals::new(others.chain(buses))
    }

    /// Returns the name of each peripheral with the file of its hardware, which need not exist. A simulated peripheral
    /// and a virtual bus have none. Nothing is opened.
    pub fn files(&self) -> Vec<(&str, Result<Option<PathBuf>, String>)> {
        let others = self.named.0.iter().map(|(name, configured)| match configured.simulator() {
            Some(_) => (name.as_str(), Ok(None)),
            None => (name.as_str(), locate(configured.kind(), configured).map(|(_, file)| Some(file))),
        });
        let buses = self.options.buses.iter().map(|(name, bus)| match (bus.simulator(), bus.setup()) {
            (Some(_), _) | (_, Setup::Virtual) => (name.as_str(), Ok(None)),
            _ => (name.as_str(), interface_name(bus).map(|interface| Some(Path::new(INTERFACES).join(interface)))),
        });
        others.chain(buses).collect()
    }

    /// Makes the script at `address` serve all peripherals.
    ///
    /// # Errors
    /// Fails if there are no peripherals, or the address is invalid.
    pub fn simulate(&mut self, address: &str) -> Result<(), String> {
        if self.named.0.is_empty() && !self.has_can_buses() {
            return Err("no peripheral is declared; add --config with a file that has `husk.devices`".into());
        }

        let location = Address::location(address);
        self.named.0.values_mut().for_each(|entry| *entry.location_mut() = location.clone().into());
        self.options.buses.values_mut().for_each(|bus| bus.interface.clone_from(&location));
        self.check()
    }
}

impl Options {
    /// Keeps the options of a pin, and returns its other fields.
    fn add_pin(&mut self, name: &str, entry: PinEntry) -> GpioLine {
        let PinEntry { chip, line, direction, active_low, safe, drive, bias, debounce } = entry;

        // A line that is held low would block its bus, or reset the equipment on it.
        let released = if active_low { PinState::Inactive } else { PinState::Active };
        let safe = safe.or((drive == Some(Drive::OpenDrain)).then_some(released));

        let pin = PinSettings { bias, debounce, drive };
        if pin != PinSettings::default() {
            self.pins.insert(name.to_owned(), pin);
        }
        GpioLine { chip, line, direction, active_low, safe }
    }

    /// Keeps the options of a serial port, and returns its other fields.
    fn add_port(&mut self, name: &str, entry: PortEntry) -> SerialPort {
        let line = LineSettings {
            data_bits: entry.data_bits,
            parity: entry.parity,
            stop_bits: entry.stop_bits,
            flow_control: entry.flow_control,
            rs485: entry.rs485,
            rts_on_send: entry.rts_on_send,
            rts_delay_before_send: entry.rts_delay_before_send,
            rts_delay_after_send: entry.rts_delay_after_send,
        };
        if line != LineSettings::default() {
            self.lines.insert(name.to_owned(), line);
        }
        SerialPort { path: entry.path, baud_rate: entry.baud_rate }
    }
}

impl<'de> Deserialize<'de> for PeripheralSettings {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Entries)
    }
}

struct Entries;

impl<'de> Visitor<'de> for Entries {
    type Value = PeripheralSettings;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "devices by their names, as in `gpio.husk.dev/relay-1: {chip: gpiochip0, line: 3, direction: output}`",
        )
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<PeripheralSettings, A::Error> {
        let PeripheralSettings { mut named, mut options } = PeripheralSettings::default();
        while let Some(name) = map.next_key::<String>()? {
            if !husk_core::names::is_qualified_name(&name) {
                return Err(bad_name(&name));
            }
            let Some(kind) = PeripheralKind::of_resource(&name) else { return Err(bad_name(&name)) };
            let configuration = match kind {
                PeripheralKind::Gpio => PeripheralConfiguration::Gpio(options.add_pin(&name, map.next_value()?)),
                PeripheralKind::I2c => PeripheralConfiguration::I2c(map.next_value()?),
                PeripheralKind::Spi => PeripheralConfiguration::Spi(map.next_value()?),
                PeripheralKind::Pwm => PeripheralConfiguration::Pwm(map.next_value()?),
                PeripheralKind::Adc => PeripheralConfiguration::Adc(map.next_value()?),
                PeripheralKind::Serial => PeripheralConfiguration::Serial(options.add_port(&name, map.next_value()?)),
                PeripheralKind::Can => {
                    options.buses.insert(name, map.next_value()?);
                    continue;
                }
            };
            named.0.insert(name, configuration);
        }
        Ok(PeripheralSettings { named, options })
    }
}

fn invalid<E: fmt::Display>(name: &str) -> impl Fn(E) -> String {
    move |error| format!("husk.devices[{name}].{error}")
}

fn bad_name<E: Error>(name: &str) -> E {
    let domains = PeripheralKind::ALL.map(PeripheralKind::domain).join(", ");
    E::custom(format!(
        "husk.devices[{name}]: a device is called KIND/NAME, where KIND is one of {domains}, and NAME has \
         letters, digits, `-`, `_` and `.`, 63 at most"
    ))
}
