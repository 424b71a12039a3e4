//! The settings under `husk.logs`, which `docs/guide/troubleshooting.md#logs` describes.

use std::path::Path;
use std::time::Duration;

use husk_api::duration::ConfigDuration;
use husk_core::quantity::Quantity;
use husk_node::container::log_store::{LogPersistence, LogPolicy};
use serde::Deserialize;

use super::{AgentConfiguration, ConfigurationError, InvalidConfiguration, read_text};

const KI: u64 = 1 << 10;
const MI: u64 = 1 << 20;
const TI: u64 = 1 << 40;

/// The relevant part of the configuration file. `AgentConfiguration` validates the rest.
#[derive(Default, Deserialize)]
#[serde(default)]
struct File {
    husk: Husk,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Husk {
    logs: Logs,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Logs {
    persist: Option<LogPersistence>,
    tail_size: Option<String>,
    max_file_size: Option<String>,
    max_files: Option<u32>,
    max_size: Option<String>,
    writes_per_day: Option<String>,
    flush_interval: Option<ConfigDuration>,
}

impl AgentConfiguration {
    /// Reads the settings under `husk.logs` from a configuration file.
    ///
    /// # Errors
    /// Fails if the file cannot be read or one of these settings is invalid.
    pub fn read_log_policy(path: &Path) -> Result<LogPolicy, ConfigurationError> {
        parse(&read_text(path)?)
            .map_err(|error| ConfigurationError::Wrong { path: path.into(), message: error.to_string() })
    }
}

fn parse(text: &str) -> Result<LogPolicy, InvalidConfiguration> {
    decode(&husk_api::Settings::parse(text)?)
}

pub(super) fn decode(settings: &husk_api::Settings) -> Result<LogPolicy, InvalidConfiguration> {
    settings.decode::<File>()?.husk.logs.policy().map_err(InvalidConfiguration::Value)
}

impl Logs {
    fn policy(&self) -> Result<LogPolicy, String> {
        let mut policy = LogPolicy::default();
        for (field, text, value, range, range_text) in [
            ("tailSize", &self.tail_size, &mut policy.tail_size, KI..=MI, "1Ki to 1Mi"),
            ("maxFileSize", &self.max_file_size, &mut policy.max_file_size, 4 * KI..=64 * MI, "4Ki to 64Mi"),
            ("maxSize", &self.max_size, &mut policy.max_size, MI..=TI, "1Mi to 1Ti"),
            ("writesPerDay", &self.writes_per_day, &mut policy.writes_per_day, MI..=TI, "1Mi to 1Ti"),
        ] {
            let Some(text) = text else { continue };
            let bytes = Quantity::parse(text).map_err(|error| format!("husk.logs.{field}: {error}"))?.value();
            let bytes = u64::try_from(bytes).ok().filter(|bytes| range.contains(bytes));
            *value = bytes.ok_or_else(|| format!("husk.logs.{field}: {text} must be from {range_text}"))?;
        }
        policy.persist = self.persist.unwrap_or(policy.persist);
        policy.max_files = self.max_files.unwrap_or(policy.max_files);
        policy.flush_interval = self.flush_interval.map_or(policy.flush_interval, |span| span.0);
        if !(2..=100).contains(&policy.max_files) {
            return Err("husk.logs.maxFiles: must be from 2 to 100".into());
        }
        if !(Duration::from_secs(1)..=Duration::from_secs(3600)).contains(&policy.flush_interval) {
            return Err("husk.logs.flushInterval: must be from 1s to 1h".into());
        }
        if policy.max_size < 2 * policy.max_file_size.max(policy.tail_size) {
            return Err("husk.logs.maxSize: must be at least twice maxFileSize and twice tailSize".into());
        }
        Ok(policy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_override_the_defaults() {
        assert_eq!(parse("maxPods: 3").expect("valid"), LogPolicy::default());
        let text = "husk: {logs: {persist: All, tailSize: 4Ki, maxFiles: 3, writesPerDay: 1Gi, flushInterval: 1m}}";
        AgentConfiguration::from_yaml(text).expect("valid");
        let policy = parse(text).expect("valid");
        assert_eq!((policy.persist, policy.tail_size, policy.max_files), (LogPersistence::All, 4096, 3));
        assert_eq!((policy.writes_per_day, policy.flush_interval), (1 << 30, Duration::from_secs(60)));
    }

    #[test]
    fn errors_name_the_field() {
        for (field, expected) in [
            ("persist: Everything", "persist"),
            ("tailsize: 4Ki", "tailsize"),
            ("tailSize: 2Mi", "husk.logs.tailSize: 2Mi must be from 1Ki to 1Mi"),
            ("writesPerDay: -1Mi", "husk.logs.writesPerDay"),
            ("maxSize: lots", "husk.logs.maxSize"),
            ("maxFileSize: 20Mi", "husk.logs.maxSize: must be at least twice"),
            ("maxFiles: 1", "husk.logs.maxFiles"),
            ("flushInterval: 0s", "husk.logs.flushInterval"),
        ] {
            let error = AgentConfiguration::from_yaml(&format!("husk: {{logs: {{{field}}}}}")).expect_err(field);
            assert!(error.to_string().contains(expected), "{field}: {error}");
        }
    }
}
