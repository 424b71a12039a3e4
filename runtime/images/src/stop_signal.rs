//! The `StopSignal` of an image configuration, for which `ImageConfig` has no field.

use husk_api::go_json;
use serde_json::Value;

use crate::oci::{IMAGE_CONFIG, Manifest};

/// Returns the stop signal in a configuration blob, if it has one and its media type is known.
pub(crate) fn parse(manifest: &Manifest, config: &[u8]) -> Option<String> {
    if !manifest.has_known_config() {
        return None;
    }
    let config: Value = go_json::from_slice(config, IMAGE_CONFIG).ok()?;
    config["config"]["StopSignal"].as_str().filter(|signal| !signal.is_empty()).map(String::from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Digest;
    use crate::oci::{CONFIG, Descriptor, MANIFEST};

    #[test]
    fn unknown_config_has_no_stop_signal() {
        let text = br#"{"config": {"StopSignal": "SIGQUIT"}}"#;
        for (media_type, expected) in [(CONFIG, Some("SIGQUIT")), ("application/vnd.acme.config", None)] {
            let (config, layers) = (Descriptor::new(media_type, Digest::of(text), 0), Vec::new());
            let manifest =
                Manifest { schema_version: 2, media_type: MANIFEST.into(), artifact_type: None, config, layers };
            assert_eq!(parse(&manifest, text).as_deref(), expected);
        }
    }
}
