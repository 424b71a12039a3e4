//! The setting `husk.fuelCounter`, which `docs/reference/limits.md` describes.

use std::path::Path;

use husk_engine::FuelCounter;
use serde::Deserialize;

use super::{AgentConfiguration, ConfigurationError, InvalidConfiguration, read_text};

/// The relevant part of the configuration file. `AgentConfiguration` validates the rest.
#[derive(Default, Deserialize)]
#[serde(default)]
struct File {
    husk: Husk,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Husk {
    fuel_counter: Option<Counter>,
}

#[derive(Deserialize)]
enum Counter {
    Husk,
    Wasmtime,
}

impl AgentConfiguration {
    /// Reads `husk.fuelCounter` from a configuration file.
    ///
    /// # Errors
    /// Fails if the file cannot be read or the value is invalid.
    pub fn read_fuel_counter(path: &Path) -> Result<FuelCounter, ConfigurationError> {
        parse(&read_text(path)?)
            .map_err(|error| ConfigurationError::Wrong { path: path.into(), message: error.to_string() })
    }
}

fn parse(text: &str) -> Result<FuelCounter, InvalidConfiguration> {
    decode(&husk_api::Settings::parse(text)?)
}

pub(super) fn decode(settings: &husk_api::Settings) -> Result<FuelCounter, InvalidConfiguration> {
    Ok(match settings.decode::<File>()?.husk.fuel_counter {
        None | Some(Counter::Husk) => FuelCounter::Husk,
        Some(Counter::Wasmtime) => FuelCounter::Wasmtime,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counter_defaults_to_husk() {
        for (text, counter) in [("{}", FuelCounter::Husk), ("husk: {fuelCounter: Wasmtime}", FuelCounter::Wasmtime)] {
            assert_eq!(parse(text).expect(text), counter);
            AgentConfiguration::from_yaml(text).expect(text);
        }
    }

    #[test]
    fn unknown_counter_is_rejected() {
        let error = AgentConfiguration::from_yaml("husk: {fuelCounter: None}").expect_err("unknown").to_string();
        assert!(error.contains("fuelCounter") && error.contains("Wasmtime"), "{error}");
    }
}
