//! The `StopSignal` of an image configuration, for which `ImageConfig` has no field.

use serde_json::Value;

/// Returns the stop signal in a configuration blob, if it has one.
pub(crate) fn parse(config: &[u8]) -> Option<String> {
    let config: Value = serde_json::from_slice(config).ok()?;
    config["config"]["StopSignal"].as_str().filter(|signal| !signal.is_empty()).map(String::from)
}
