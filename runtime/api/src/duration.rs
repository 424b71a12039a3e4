//! Durations in Go's notation, such as `1m30s`.
//!
//! A duration needs a unit, as upstream requires in configuration files and kubectl flags. `husk_core::duration` parses
//! the more lenient notation of the simulator's scenario files.

use std::time::Duration;

use jiff::SignedDuration;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Error returned by [`parse_signed`].
#[derive(Debug, thiserror::Error)]
#[error("invalid duration {text:?}: use a value such as 30s, 5m or 1h30m")]
pub struct InvalidDuration {
    text: String,
    source: jiff::Error,
}

/// Parses a duration that has a unit or is `0`. It may be negative.
pub fn parse_signed(text: &str) -> Result<SignedDuration, InvalidDuration> {
    if text == "0" {
        return Ok(SignedDuration::ZERO);
    }
    text.parse().map_err(|source| InvalidDuration { text: text.into(), source })
}

/// A duration in a configuration file, such as `1m30s`. As in a KubeletConfiguration, it needs a unit and is not
/// negative.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConfigDuration(pub Duration);

impl Serialize for ConfigDuration {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{:?}", self.0))
    }
}

impl<'de> Deserialize<'de> for ConfigDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let span = parse_signed(&text)
            .map_err(|_| D::Error::custom(format!("`{text}` is not a valid duration: use a form such as 1m30s")))?;
        Duration::try_from(span).map(Self).map_err(|_| D::Error::custom(format!("`{text}` must not be negative")))
    }
}
