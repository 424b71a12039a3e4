//! The line settings of the serial ports in `husk.devices`, which `docs/devices.md` describes.

use std::collections::BTreeMap;
use std::path::Path;

use husk_api::Settings;
use husk_engine::PeripheralKind;
use husk_node::Peripherals;
use husk_node::internal::{LineSettings, peripheral_with_line};
use serde::Deserialize;
use serde_json::{Map, Value};

use super::{AgentConfiguration, ConfigurationError, InvalidConfiguration, read_text};

/// The relevant part of the configuration file. `AgentConfiguration` validates the rest.
#[derive(Default, Deserialize)]
#[serde(default)]
struct File {
    husk: SerialLines,
}

/// The line settings of a node's serial ports.
#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct SerialLines {
    devices: BTreeMap<String, LineSettings>,
}

impl SerialLines {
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
        let mut settings = Settings::parse(text)?;
        let Some(devices) = devices(&mut settings) else { return Ok(Self::default()) };
        devices.retain(|name, entry| is_serial(name) && entry.is_object());

        let mut lines = settings.decode::<File>()?.husk;
        for (name, line) in &lines.devices {
            line.check().map_err(|error| InvalidConfiguration::Value(format!("husk.devices[{name}].{error}")))?;
        }

        // A port without settings must not count as a change of them at a reload.
        lines.devices.retain(|_, line| *line != LineSettings::default());
        Ok(lines)
    }

    /// Returns the peripherals of a configuration with these settings, without opening any.
    pub fn peripherals(&self, configuration: &AgentConfiguration) -> Peripherals {
        Peripherals::new(configuration.husk.devices.0.iter().map(|(name, configured)| {
            peripheral_with_line(name, configured, self.devices.get(name).copied().unwrap_or_default())
        }))
    }
}

/// Removes the line settings, for which `AgentConfiguration` has no fields.
pub(super) fn remove(settings: &mut Settings) {
    let ports = devices(settings).into_iter().flatten().filter(|(name, _)| is_serial(name));
    for port in ports.filter_map(|(_, entry)| entry.as_object_mut()) {
        port.retain(|field, _| ["path", "baudRate"].contains(&field.as_str()));
    }
}

fn devices(settings: &mut Settings) -> Option<&mut Map<String, Value>> {
    settings.json_mut().get_mut("husk")?.get_mut("devices")?.as_object_mut()
}

fn is_serial(name: &str) -> bool {
    PeripheralKind::of_resource(name) == Some(PeripheralKind::Serial)
}
