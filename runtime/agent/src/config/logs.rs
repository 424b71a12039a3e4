//! The settings under `husk.logs`.

use std::time::Duration;

use husk_api::duration::ConfigDuration;
use husk_core::quantity::Quantity;
use husk_node::container::log_store::{LogPersistence, LogPolicy};
use serde::Deserialize;

const KI: u64 = 1 << 10;
const MI: u64 = 1 << 20;
const TI: u64 = 1 << 40;

/// The limits of saved logs.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct LogsSection {
    /// Whether output is saved when an instance exits, or also while it runs. Default: `Tail`.
    persist: Option<LogPersistence>,
    /// Size of the saved end of an instance's output, from `1Ki` to `1Mi`. `containerLogMaxSize` limits it too.
    /// Default: `16Ki`.
    tail_size: Option<String>,
    /// Size at which a file is rotated, and maximum size of a log that moves to disk, from `4Ki` to `64Mi`. Default: `512Ki`.
    max_file_size: Option<String>,
    /// Number of files of one instance, from 2 to 100. A log request may read them all into memory. Default: `4`.
    max_files: Option<u32>,
    /// Disk space for all saved logs and timelines, from `1Mi` to `1Ti`, and at least twice `maxFileSize` and twice
    /// `tailSize`. Default: `32Mi`.
    max_size: Option<String>,
    /// Bytes of logs and timelines that are written in a day on average, from `1Mi` to `1Ti`. Default: `128Mi`.
    writes_per_day: Option<String>,
    /// With `All`, the time for which output is collected before it is written, from `1s` to `1h`. Default: `10s`.
    flush_interval: Option<ConfigDuration>,
}

impl LogsSection {
    /// Validates the fields, and fills in their defaults.
    pub(crate) fn policy(&self) -> Result<LogPolicy, String> {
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
    use crate::Configuration;

    fn parse(text: &str) -> LogPolicy {
        Configuration::from_yaml(text).expect(text).husk.logs.policy().expect("valid")
    }

    #[test]
    fn settings_override_the_defaults() {
        assert_eq!(parse("maxPods: 3"), LogPolicy::default());
        let text = "husk: {logs: {persist: All, tailSize: 4Ki, maxFiles: 3, writesPerDay: 1Gi, flushInterval: 1m}}";
        let policy = parse(text);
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
            let error = Configuration::from_yaml(&format!("husk: {{logs: {{{field}}}}}")).expect_err(field);
            assert!(error.to_string().contains(expected), "{field}: {error}");
        }
    }
}
