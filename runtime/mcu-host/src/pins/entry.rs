//! One entry of `husk.devices`, validated for a chip.

use std::ops::RangeInclusive;

use anyhow::{Context as _, Result, bail, ensure};
use husk_mcu_wire::pins::{Bias, Device, NO_PIN, Parity, Serial, Spi};
use serde_json::Value;

use super::chips::Chip;

pub(super) const KINDS: [&str; 5] = ["gpio", "i2c", "spi", "adc", "serial"];

/// The slowest SPI clock, whose half period still fits the table.
const MIN_SPI_HERTZ: u32 = 2000;

/// Returns the first label of a resource name such as `gpio.husk.dev/led`.
pub(super) fn kind(name: &str) -> &str {
    name.split_once(".husk.dev/").map_or("", |(kind, _)| kind)
}

pub(super) struct Entry {
    device: Device<'static>,
    addresses: Vec<u8>,
    /// The pins, each with its field.
    pins: Vec<(&'static str, u8)>,
}

impl Entry {
    pub(super) fn parse(chip: &Chip, name: &str, value: &Value) -> Result<Self> {
        let mut fields = Fields { chip, value, pins: Vec::new() };
        let device = match kind(name) {
            "gpio" => fields.gpio()?,
            "i2c" => fields.i2c()?,
            "spi" => fields.spi()?,
            "adc" => fields.adc()?,
            _ => fields.serial()?,
        };
        Ok(Self { device, addresses: fields.addresses()?, pins: fields.pins })
    }

    pub(super) fn device(&self) -> Device<'_> {
        match self.device {
            Device::I2c { scl, sda, .. } => Device::I2c { scl, sda, addresses: &self.addresses },
            device => device,
        }
    }

    /// Fails if both entries use the same hardware, other than a bus that they can share.
    pub(super) fn check_against(&self, chip: &Chip, name: &str, other: &Self) -> Result<()> {
        let shared: &[&str] = match (self.device, other.device) {
            (Device::Serial(_), Device::Serial(_)) => {
                bail!("the firmware has one serial port besides its console, which is {name}; remove one of them")
            }
            (Device::I2c { .. }, Device::I2c { .. }) if self.pins == other.pins => {
                let are_listed = !self.addresses.is_empty() && !other.addresses.is_empty();
                let overlap = self.addresses.iter().any(|address| other.addresses.contains(address));
                ensure!(
                    are_listed && !overlap,
                    "it shares its bus with {name}; give both `addresses` that do not overlap"
                );
                &["scl", "sda"]
            }
            (Device::Spi(_), Device::Spi(_)) => &["sck", "mosi", "miso"],
            _ => &[],
        };

        for (field, pin) in &self.pins {
            let Some((used_as, _)) = other.pins.iter().find(|(_, used)| used == pin) else { continue };
            let is_shared = field == used_as && shared.contains(field);
            ensure!(is_shared, "{field}: pin {} is also the {used_as} of {name}; use another pin", chip.names(&[*pin]));
        }
        Ok(())
    }
}

struct Fields<'a> {
    chip: &'a Chip,
    value: &'a Value,
    pins: Vec<(&'static str, u8)>,
}

impl Fields<'_> {
    fn gpio(&mut self) -> Result<Device<'static>> {
        self.allow(&["line", "direction", "activeLow", "safe", "bias"])?;
        let pin = self.pin("line")?;
        let is_active_low = self.flag("activeLow")?;

        ensure!(self.has("direction"), "direction is missing; write input or output");
        if self.choice("direction", &[("input", false), ("output", true)])? {
            ensure!(!self.has("bias"), "bias: an output has no pull resistor; leave it out, or set `direction: input`");
            let is_safe_active = self.choice("safe", &[("inactive", false), ("active", true)])?;
            return Ok(Device::Output { pin, is_active_low, is_safe_active });
        }

        ensure!(!self.has("safe"), "safe: an input is not driven; leave it out, or set `direction: output`");
        let biases = [("disabled", Bias::Disabled), ("pullUp", Bias::PullUp), ("pullDown", Bias::PullDown)];
        Ok(Device::Input { pin, is_active_low, bias: self.choice("bias", &biases)? })
    }

    fn i2c(&mut self) -> Result<Device<'static>> {
        self.allow(&["scl", "sda", "addresses"])?;
        Ok(Device::I2c { scl: self.pin("scl")?, sda: self.pin("sda")?, addresses: &[] })
    }

    fn addresses(&self) -> Result<Vec<u8>> {
        if !self.has("addresses") {
            return Ok(Vec::new());
        }

        let list = self.value["addresses"].as_array().filter(|list| !list.is_empty());
        let list = list.context("addresses: must be a list that is not empty; leave it out to allow all addresses")?;
        if let Some(item) = list.iter().find(|item| item.as_u64().is_none_or(|address| address > 0x7f)) {
            bail!("addresses: {item} is not valid; write a number up to 0x7f");
        }
        Ok((0..=0x7f_u8).filter(|address| list.contains(&Value::from(*address))).collect())
    }

    fn spi(&mut self) -> Result<Device<'static>> {
        self.allow(&["sck", "mosi", "miso", "cs", "maxSpeedHz", "mode", "lsbFirst"])?;
        ensure!(self.has("mosi") || self.has("miso"), "the bus has no data line; add mosi or miso");
        let hertz = self.number("maxSpeedHz", MIN_SPI_HERTZ..=u32::MAX, 1_000_000)?;

        Ok(Device::Spi(Spi {
            sck: self.pin("sck")?,
            mosi: if self.has("mosi") { self.pin("mosi")? } else { NO_PIN },
            miso: if self.has("miso") { self.pin("miso")? } else { NO_PIN },
            cs: self.pin("cs")?,
            mode: self.number("mode", 0..=3, 0)? as u8,
            is_lsb_first: self.flag("lsbFirst")?,
            half_period_micros: 500_000_u32.div_ceil(hertz) as u8,
        }))
    }

    fn adc(&mut self) -> Result<Device<'static>> {
        self.allow(&["channel"])?;
        let chip = self.chip;
        let name = self.text("channel");

        let channel = match name.strip_prefix("voltage") {
            Some(number) => number.parse::<usize>().ok().filter(|channel| *channel < chip.analog.len()),
            None => chip.pin(&name).ok().and_then(|pin| chip.analog.iter().position(|it| *it == pin)),
        };
        let channel = channel.with_context(|| {
            let last = chip.analog.len() - 1;
            let pins = chip.names(chip.analog);
            format!("channel: {name} is not an input of the ADC; write voltage0 to voltage{last}, or one of their pins: {pins}")
        })?;

        let pin = chip.analog[channel];
        self.pins.push(("channel", pin));
        Ok(Device::Adc { pin, channel: channel as u8, full_scale: chip.full_scale })
    }

    fn serial(&mut self) -> Result<Device<'static>> {
        let chip = self.chip;
        ensure!(!chip.uarts.is_empty(), "{} has no UART besides its console; remove the entry", chip.name);
        self.allow(&["tx", "rx", "baudRate", "dataBits", "parity", "stopBits", "flowControl"])?;
        self.choice("flowControl", &[("none", ())])?;

        let tx = self.pin("tx")?;
        let rx = self.pin("rx")?;
        let uart = chip.uarts.iter().find(|it| it.tx.is_empty() || (it.tx.contains(&tx) && it.rx.contains(&rx)));
        let uart = uart.with_context(|| {
            let pairs = chip.uarts.iter().map(|it| format!("tx {} with rx {}", chip.names(it.tx), chip.names(it.rx)));
            format!("no free UART of {} has these pins; use {}", chip.name, Vec::from_iter(pairs).join("; or "))
        })?;

        let data_bits = self.number("dataBits", 5..=8, 8)? as u8;
        let parity = self.choice("parity", &[("none", Parity::None), ("even", Parity::Even), ("odd", Parity::Odd)])?;
        let stop_bits = self.number("stopBits", 1..=2, 1)? as u8;
        let format = format!("{data_bits}{}{stop_bits}", ['N', 'E', 'O'][parity as usize]);
        ensure!(
            chip.formats.is_empty() || chip.formats.contains(&format.as_str()),
            "dataBits, parity and stopBits: {} does not support {format}; use {}",
            chip.name,
            chip.formats.join(", ")
        );

        let baud_rate = self.number("baudRate", uart.baud_rates.clone(), 115_200)?;
        Ok(Device::Serial(Serial { tx, rx, unit: uart.unit, data_bits, parity, stop_bits, baud_rate }))
    }

    /// Fails if the entry has any other field.
    fn allow(&self, known: &[&str]) -> Result<()> {
        let list = known.join(", ");
        let map = self.value.as_object().with_context(|| format!("must be a mapping; its fields are {list}"))?;
        match map.keys().find(|key| !known.contains(&key.as_str())) {
            Some(key) => bail!("{key}: not supported on a microcontroller; the fields are {list}"),
            None => Ok(()),
        }
    }

    fn has(&self, field: &str) -> bool {
        !self.value[field].is_null()
    }

    fn text(&self, field: &str) -> String {
        self.value[field].as_str().map_or_else(|| self.value[field].to_string(), str::to_owned)
    }

    fn pin(&mut self, field: &'static str) -> Result<u8> {
        ensure!(self.has(field), "{field} is missing; name a pin, such as {}", self.chip.names(&[4]));
        let name = self.text(field);
        let pin = self.chip.pin(&name).context(field)?;
        if let Some((other, _)) = self.pins.iter().find(|(_, used)| *used == pin) {
            bail!("{field}: pin {name} is also the {other}; use another pin");
        }

        self.pins.push((field, pin));
        Ok(pin)
    }

    fn flag(&self, field: &str) -> Result<bool> {
        self.choice(field, &[("false", false), ("true", true)])
    }

    /// Returns the option that a field names. The first is the default.
    fn choice<T: Copy>(&self, field: &str, options: &[(&str, T)]) -> Result<T> {
        let text = self.text(field);
        let found = options.iter().find(|(name, _)| !self.has(field) || *name == text);
        found.map(|(_, option)| *option).with_context(|| {
            let names = Vec::from_iter(options.iter().map(|(name, _)| *name));
            format!("{field}: {text} is not supported; write {}", names.join(" or "))
        })
    }

    fn number(&self, field: &str, range: RangeInclusive<u32>, default: u32) -> Result<u32> {
        let text = self.text(field);
        let number = if self.has(field) { text.parse::<u32>().ok() } else { Some(default) };
        number.filter(|number| range.contains(number)).with_context(|| {
            format!("{field}: {text} is not supported; write a number from {} to {}", range.start(), range.end())
        })
    }
}
