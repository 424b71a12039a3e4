//! Parses the settings of a board, in `board.yaml` or in the description of a card.

use crate::{Settings, SettingsError};

/// Like [`Settings::parse`], but the section `wifi` is text. YAML would read the country `NO` as false, and the
/// passphrase `01234567` as octal.
pub fn parse_board_settings(text: &str) -> Result<Settings, SettingsError> {
    let mut settings = Settings::parse(text)?;

    if let Some(wifi) = settings.json_mut().get_mut("wifi")
        && let Ok(mut untyped) = Settings::parse_untyped(text)
        && let Some(as_text) = untyped.json_mut().get_mut("wifi")
    {
        *wifi = as_text.take();
    }
    Ok(settings)
}
