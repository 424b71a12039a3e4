//! The parts of `husk.devices` for which `AgentConfiguration` has no fields: the line settings of serial ports, the
//! bias and debouncing of pins, and CAN buses. `docs/guide/peripherals.md` describes them.

use std::collections::BTreeMap;
use std::path::Path;

use husk_api::Settings;
use husk_engine::PeripheralKind;
use husk_engine::internal::can::DOMAIN as CAN_DOMAIN;
use husk_node::Peripherals;
use husk_node::host::peripherals::config::{NamedPeripherals, PeripheralConfiguration};
use husk_node::internal::{CanSettings, LineSettings, PinSettings, can_peripheral, peripheral_with_settings};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::{AgentConfiguration, ConfigurationError, InvalidConfiguration, read_text};

/// The relevant part of the configuration file. `AgentConfiguration` validates the rest.
#[derive(Deserialize)]
struct File<T> {
    husk: Section<T>,
}

#[derive(Deserialize)]
struct Section<T> {
    devices: BTreeMap<String, T>,
}

impl<T> Default for File<T> {
    fn default() -> Self {
        Self { husk: Section { devices: BTreeMap::new() } }
    }
}

/// The settings of a node's peripherals that `AgentConfiguration` does not hold, by resource name.
#[derive(Debug, Default, PartialEq)]
pub struct PeripheralSettings {
    lines: BTreeMap<String, LineSettings>,
    pins: BTreeMap<String, PinSettings>,
    buses: BTreeMap<String, CanSettings>,
}

impl PeripheralSettings {
    /// Reads the settings from the configuration file, if there is one.
    ///
    /// # Errors
    /// Fails if the file cannot be read or a setting is invalid.
    pub fn read(path: Option<&Path>) -> Result<Self, ConfigurationError> {
        let Some(path) = path else { return Ok(Self::default()) };
        Self::parse_file(path, &read_text(path)?)
    }

    /// Returns the settings, the rest of the configuration and its warnings. It reads the file once, so that may be a pipe.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is invalid.
    pub fn read_with_configuration(path: &Path) -> Result<(Self, AgentConfiguration, Vec<String>), ConfigurationError> {
        let text = read_text(path)?;
        let (configuration, warnings) = AgentConfiguration::decode_file(path, &text)?;
        Ok((Self::parse_file(path, &text)?, configuration, warnings))
    }

    fn parse_file(path: &Path, text: &str) -> Result<Self, ConfigurationError> {
        Self::parse(text).map_err(|error| ConfigurationError::Wrong { path: path.into(), message: error.to_string() })
    }

    pub(super) fn parse(text: &str) -> Result<Self, InvalidConfiguration> {
        let has_kind = |kind| move |name: &str, entry: &Value| is_kind(name, kind) && entry.is_object();
        let mut parsed = Self {
            lines: decode(text, &has_kind(PeripheralKind::Serial))?,
            pins: decode(text, &has_kind(PeripheralKind::Gpio))?,
            buses: decode(text, &|name, _| is_can(name))?,
        };

        for (name, line) in &parsed.lines {
            line.check().map_err(invalid(name))?;
        }
        for (position, (name, bus)) in parsed.buses.iter().enumerate() {
            bus.check().map_err(invalid(name))?;
            for (other_name, other) in parsed.buses.iter().take(position) {
                bus.check_against(other_name, other).map_err(invalid(name))?;
            }
        }

        // A port or a pin without settings must not count as a change of them at a reload.
        parsed.lines.retain(|_, line| *line != LineSettings::default());
        parsed.pins.retain(|_, pin| *pin != PinSettings::default());
        Ok(parsed)
    }

    /// Checks the settings that depend on the other fields of their entry.
    pub(super) fn check_against(&self, configured: &NamedPeripherals) -> Result<(), InvalidConfiguration> {
        for (name, pin) in &self.pins {
            if let Some(PeripheralConfiguration::Gpio(line)) = configured.0.get(name) {
                pin.check(line.direction).map_err(invalid(name))?;
            }
        }
        Ok(())
    }

    /// Returns the peripherals of a configuration with these settings, without opening any.
    pub fn peripherals(&self, configuration: &AgentConfiguration) -> Peripherals {
        let others = configuration.husk.devices.0.iter().map(|(name, configured)| {
            let line = self.lines.get(name).copied().unwrap_or_default();
            let pin = self.pins.get(name).copied().unwrap_or_default();
            peripheral_with_settings(name, configured, line, pin)
        });
        Peripherals::new(others.chain(self.buses.iter().map(|(name, bus)| can_peripheral(name, bus.clone()))))
    }
}

/// Decodes the selected entries of `husk.devices`. An error names its line in the file.
fn decode<T: DeserializeOwned>(
    text: &str,
    is_selected: &dyn Fn(&str, &Value) -> bool,
) -> Result<BTreeMap<String, T>, InvalidConfiguration> {
    let mut settings = Settings::parse(text)?;
    let Some(devices) = devices(&mut settings) else { return Ok(BTreeMap::new()) };
    devices.retain(|name, entry| is_selected(name, entry));
    Ok(settings.decode::<File<T>>()?.husk.devices)
}

fn invalid<E: std::fmt::Display>(name: &str) -> impl Fn(E) -> InvalidConfiguration {
    move |error| InvalidConfiguration::Value(format!("husk.devices[{name}].{error}"))
}

/// Removes the entries and fields that [`PeripheralSettings`] holds.
pub(super) fn remove(settings: &mut Settings) {
    let Some(devices) = devices(settings) else { return };
    devices.retain(|name, _| !is_can(name));

    for (name, entry) in devices {
        let Some(fields) = entry.as_object_mut() else { continue };
        if is_kind(name, PeripheralKind::Serial) {
            fields.retain(|field, _| ["path", "baudRate"].contains(&field.as_str()));
        } else if is_kind(name, PeripheralKind::Gpio) {
            fields.retain(|field, _| !["bias", "debounce"].contains(&field.as_str()));
        }
    }
}

fn devices(settings: &mut Settings) -> Option<&mut Map<String, Value>> {
    settings.json_mut().get_mut("husk")?.get_mut("devices")?.as_object_mut()
}

fn is_kind(name: &str, kind: PeripheralKind) -> bool {
    PeripheralKind::of_resource(name) == Some(kind)
}

/// Returns whether a name is a valid one of a CAN bus. `NamedPeripherals` reports an invalid one.
fn is_can(name: &str) -> bool {
    name.split_once('/').is_some_and(|(domain, _)| domain == CAN_DOMAIN) && husk_core::names::is_qualified_name(name)
}
