//! Adds remedies to the errors of decoding a configuration file.

use husk_api::{Settings, SettingsError};

use super::Configuration;

/// The start of serde's message for a key that a struct lacks.
const UNKNOWN_FIELD: &str = "unknown field";

/// Names the right place of a key at the wrong level, or the form of an address.
pub(super) fn add(mut failure: SettingsError) -> SettingsError {
    let SettingsError::Field { error, .. } = &mut failure else { return failure };

    if error.message.contains("socket address") {
        error.message += "; write IP:PORT, such as 127.0.0.1:8001";
    } else if error.message.starts_with(UNKNOWN_FIELD) {
        let key = error.path.strip_prefix("husk.").unwrap_or(&error.path);
        if is_known(&format!("husk: {{{key:?}: 0}}")) {
            error.message = format!("{UNKNOWN_FIELD} `{key}`; did you mean `husk.{key}`? Indent it under `husk:`");
        } else if is_known(&format!("{key:?}: 0")) {
            error.message = format!("{UNKNOWN_FIELD} `{key}`; move it out of `husk:`, to the top level");
        }
    }
    failure
}

/// Returns whether the decoder knows the keys of a text, whatever their values. This needs no second list of the keys.
fn is_known(text: &str) -> bool {
    match Settings::parse(text).and_then(|settings| settings.decode::<Configuration>()) {
        Err(SettingsError::Field { error, .. }) => !error.message.starts_with(UNKNOWN_FIELD),
        other => other.is_ok(),
    }
}
