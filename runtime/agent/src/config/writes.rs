//! The setting `husk.writesPerDay`, which `docs/guide/agent.md#flash-wear` describes.

use std::path::Path;

use husk_api::Settings;
use husk_core::quantity::Quantity;
use serde::Deserialize;

use super::{AgentConfiguration, ConfigurationError, InvalidConfiguration, read_text};

#[derive(Default, Deserialize)]
struct File {
    husk: Option<Writes>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Writes {
    writes_per_day: Option<String>,
}

impl AgentConfiguration {
    /// Reads `husk.writesPerDay` from a configuration file, in bytes.
    ///
    /// # Errors
    /// Fails if the file cannot be read or the value is invalid.
    pub fn read_writes_per_day(path: &Path) -> Result<Option<u64>, ConfigurationError> {
        let decoded = Settings::parse(&read_text(path)?).map_err(Into::into).and_then(|settings| decode(&settings));
        decoded.map_err(|error| ConfigurationError::Wrong { path: path.into(), message: error.to_string() })
    }
}

pub(super) fn decode(settings: &Settings) -> Result<Option<u64>, InvalidConfiguration> {
    let Some(text) = settings.decode::<File>()?.husk.and_then(|husk| husk.writes_per_day) else { return Ok(None) };
    match Quantity::parse(&text).ok().and_then(|quantity| u64::try_from(quantity.value()).ok()) {
        Some(bytes) if (1 << 20..=1 << 50).contains(&bytes) => Ok(Some(bytes)),
        _ => Err(InvalidConfiguration::Value(format!("husk.writesPerDay: {text} must be a quantity from 1Mi to 1Pi"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_must_be_in_range() {
        for (value, is_valid) in [("1Mi", true), ("1Pi", true), ("1Ki", false), ("-1Gi", false), ("lots", false)] {
            let read = AgentConfiguration::from_yaml(&format!("husk: {{writesPerDay: {value}}}"));
            assert_eq!(read.is_ok(), is_valid, "{value}");
            assert!(read.err().is_none_or(|error| error.to_string().contains("husk.writesPerDay")));
        }
    }
}
